"""The fault injectors that need real processes."""
