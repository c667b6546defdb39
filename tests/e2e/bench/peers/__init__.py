"""The benchmarks that compare control planes under churn, reconnect storms and overload."""
