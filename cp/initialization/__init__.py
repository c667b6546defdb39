"""Define the resources that a new cluster creates for itself, such as the mesh `default` and token signing keys."""
