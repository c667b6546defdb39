"""Commands that run something: `cp run`, `dp run`, `up`."""
