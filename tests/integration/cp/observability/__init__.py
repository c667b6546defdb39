"""The audit of derived proxy configurations, and monitoring."""
