"""Connect zones with the global control plane: admit their connections, run kds/ over them, and record their state."""
