"""Operators' commands to a running replica, for asyncio: the procedures of administration.py, awaited."""

from __future__ import annotations

from collections.abc import Awaitable
from typing import Protocol, TypeVar

from raftstore.driver.procedures import Steps
from raftstore.replica.administration import Admin

T = TypeVar("T")


class Run(Protocol):
    """Replica.run."""

    def __call__(self, steps: Steps[T]) -> Awaitable[T]: ...


class Operators:
    """Every method may be called on any replica. See Admin for what each does, returns and raises."""

    def __init__(self, admin: Admin, run: Run) -> None:
        self._admin = admin
        self._run = run

    async def transfer(self, to: str) -> None:
        await self._run(self._admin.transfer(to))

    async def add(self, node_id: str, address: str, voter: bool = True, replaces: str = "") -> str:
        return await self._run(self._admin.add(node_id, address, voter, replaces))

    async def promote(self, node_id: str) -> str:
        return await self._run(self._admin.promote(node_id))

    async def remove(self, node_id: str) -> str:
        return await self._run(self._admin.remove(node_id))

    async def snapshot(self) -> int:
        return await self._run(self._admin.snapshot())
