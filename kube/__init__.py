"""Kubernetes as a source of resources and as a place to run (docs/kubernetes/README.md, ADR 106).

The control plane loads this package, through `extension`, only with the setting `environment: kubernetes`.
"""
