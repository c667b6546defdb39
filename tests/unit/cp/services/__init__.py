"""Generated MeshServices and their addresses."""
