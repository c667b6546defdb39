"""Multi-zone meshes with Kuma zones, and under successive failures."""
