"""Determine the host names and virtual IP addresses at which applications call their destinations."""
