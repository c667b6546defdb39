"""The listeners and virtual hosts of built-in gateways."""
