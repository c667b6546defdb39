"""Backoff, concurrency helpers and token buckets."""
