"""External CAs such as Vault, and traffic with their certificates."""
