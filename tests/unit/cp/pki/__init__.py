"""Certificate authorities and encryption at rest."""
