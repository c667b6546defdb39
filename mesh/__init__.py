"""The model of a mesh: kinds of resources, their validation, policies, and the view. Without I/O and clock."""
