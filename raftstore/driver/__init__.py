"""Gives the I/O-free parts of a replica their clock, timers, network and threads for blocking work.

It defines the driver interface, which the simulator also implements, and the asyncio driver that production uses.
"""
