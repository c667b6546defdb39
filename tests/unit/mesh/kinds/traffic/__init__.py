"""The validation of routing, load-balancing and resilience policies."""
