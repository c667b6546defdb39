"""Implement one ADS stream as a state machine without I/O, for delta and state-of-the-world xDS.

It tracks subscriptions, orders responses so that no reference dangles, and handles ACKs and NACKs.
"""
