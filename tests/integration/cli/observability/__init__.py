"""The dashboards, alerts and Prometheus configuration that the command line installs."""
