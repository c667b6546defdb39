"""The runner's handling of logs and log files."""
