"""X.509 certificates and CAs, and their acceptance by strict parsers."""
