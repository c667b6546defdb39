"""Rendering the Helm chart from the command line."""
