"""Starting a tap, and the rights that it needs."""
