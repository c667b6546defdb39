"""The simulation of zone links."""
