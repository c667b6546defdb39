"""The encoding of xDS resources, and whole streams against a fake Envoy."""
