"""The settings of a control plane: their declaration, loading and validation."""
