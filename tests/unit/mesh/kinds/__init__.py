"""The declaration and validation of resource kinds."""
