"""From Pods, Services, Nodes and Namespaces to the proxies and services of a zone (ADR 112)."""
