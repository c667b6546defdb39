"""The runner's encrypted configuration cache and its xDS relay."""
