"""Forwards Envoy's access logs to TCP collectors or to the runner's output, and limits the size of its log files."""
