"""Replica certificates, frames and connection slots."""
