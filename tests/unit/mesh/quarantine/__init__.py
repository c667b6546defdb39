"""The substitutes for quarantined resources."""
