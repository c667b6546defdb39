"""Derived resources and remote policies across zones."""
