"""The resources that a new cluster creates for itself."""
