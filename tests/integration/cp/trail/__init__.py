"""The audit trail of a worker: what is recorded, compressed, deleted, encrypted and logged."""
