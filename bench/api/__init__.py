"""Measure the reads, writes, lists and watches of one worker's HTTP API."""
