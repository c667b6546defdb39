"""Large meshes, and fair turns between meshes."""
