"""The generation of Envoy's configuration as a whole."""
