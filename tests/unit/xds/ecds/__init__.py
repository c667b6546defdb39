"""Filter discovery (ECDS), which changes filters and trust without replacing listeners."""
