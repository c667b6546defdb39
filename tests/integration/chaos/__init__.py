"""The fault proxy, and the mutation checks of the simulations."""
