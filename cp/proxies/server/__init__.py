"""The port for data-plane proxies (5678): bootstrap, registration, xDS."""
