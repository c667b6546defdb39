"""Turns objects of the API server into resources of the log, and reports the result back to them."""
