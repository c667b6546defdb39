"""Membership changes and the readmission of replicas."""
