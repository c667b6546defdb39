"""The shared HTTP clients and TLS servers, and their limits for slow clients."""
