"""The HTTP routes for traffic, taps, problems, silences, guards and the checks of a replica.

They are declared like those of the core (cp/api/routing.py), and pass through the same authorization.
"""
