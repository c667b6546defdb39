"""The endpoints that show and explain a proxy's policies and configuration."""
