"""Declares Kuma's custom kinds, and converts their objects to mesh resources."""
