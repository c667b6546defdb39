"""Virtual time for tests; the simulation of links between clusters uses it, too (chaos/virtual_time.py)."""

from chaos.virtual_time import MEETINGS, AtOnce, VirtualLoop, run

__all__ = ["MEETINGS", "AtOnce", "VirtualLoop", "run"]
