"""The clients, certificate chains and throttling of external CAs."""
