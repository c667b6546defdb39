"""Declare the outage scenarios in which a cluster, a zone or Global comes back with less data than it had."""
