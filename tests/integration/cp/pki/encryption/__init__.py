"""The master keys for encryption at rest."""
