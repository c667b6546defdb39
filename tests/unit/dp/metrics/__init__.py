"""Metric families and their conversion to OTLP."""
