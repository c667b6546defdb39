"""Long computations in steps, so that the event loop can serve others in between.

A zone with 5,000 proxies sends ten thousand resources at each connect: seconds of work on the event loop that also
serves its proxies.
"""

import asyncio
from collections.abc import Generator
from time import perf_counter

type Steps[T] = Generator[None, None, T]
SLICE_S = 0.005


async def in_slices[T](steps: Steps[T]) -> T:
    """Run a stepwise computation and return its result, yielding to the event loop every SLICE_S seconds."""
    until = perf_counter() + SLICE_S
    while True:
        try:
            next(steps)
        except StopIteration as end:
            result: T = end.value
            return result
        if perf_counter() > until:
            await asyncio.sleep(0)
            until = perf_counter() + SLICE_S
