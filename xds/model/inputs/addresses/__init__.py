"""The host names and virtual addresses at which applications call their destinations."""
