"""`raftmesh install observability`: files for Prometheus, Grafana and the OpenTelemetry collector."""
