"""The reports of which policies apply to a proxy."""
