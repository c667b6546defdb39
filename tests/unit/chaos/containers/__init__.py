"""The checks of cross-zone requests that container tests use."""
