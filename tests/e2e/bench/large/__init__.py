"""The large-mesh benchmark."""
