"""Compute each proxy's plan: the list of the Envoy resources that it needs, with the derivation that builds each."""
