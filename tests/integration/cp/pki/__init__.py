"""Certificates, encryption keys and external CAs with real files and servers."""
