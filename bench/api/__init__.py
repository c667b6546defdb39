"""Measure the reads, writes, lists and watches of the HTTP API, and the cost of its history."""
