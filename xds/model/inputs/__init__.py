"""What derivations read from the view: destinations, endpoints, policy configs, other zones."""
