"""Provides access to the Kubernetes API server: requests, cached watches, Events, and writes of owned objects."""
