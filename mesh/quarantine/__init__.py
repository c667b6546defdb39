"""Records the resources that make computing a proxy's configuration fail or take too long (ADR 68).

It also chooses the substitutes that are used while those resources are quarantined.
"""
