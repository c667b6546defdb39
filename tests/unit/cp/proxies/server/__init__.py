"""Bootstrap configuration, stream authorization and token renewal."""
