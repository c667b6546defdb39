"""The controller for the status of a MeshIdentity."""
