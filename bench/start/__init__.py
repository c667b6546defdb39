"""Measure the time and memory that commands and a replica need to start."""
