"""Tests that use real sockets, files, replicas or Envoys, and checks of the repository itself."""
