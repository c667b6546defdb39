"""Implement `raftmesh install observability`, which writes files for Prometheus, Grafana and an OTel collector."""
