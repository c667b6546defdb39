"""Proxy registration under churn and races."""
