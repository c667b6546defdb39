"""A disk and a store in memory, for simulations and tests."""
