"""The facts derived about a proxy: identity, layout, services and health checks."""
