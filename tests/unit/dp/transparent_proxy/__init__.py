"""The transparent proxy's settings on hosts and in pods."""
