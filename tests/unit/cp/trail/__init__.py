"""The audit trail in virtual time."""
