"""The store's stall benchmark, and its benchmark clients."""
