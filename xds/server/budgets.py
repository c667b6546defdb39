"""Budgets of memory and processor time, each divided among accounts: addresses, tokens or proxies (ADR 64)."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Hashable
from dataclasses import dataclass
from typing import Generic, TypeVar

from xds import limits

_TICK_S = 0.001

H = TypeVar("H", bound=Hashable)


class MemoryBudget(Generic[H]):
    """The bytes that holders (calls, connections) keep in memory, limited for each account and in total. Pure."""

    def __init__(self, account_bytes_max: int, total_bytes_max: int) -> None:
        self.total_bytes = 0
        self._account_max, self._total_max = account_bytes_max, total_bytes_max
        self._held: dict[str, dict[H, int]] = {}
        self._sums: dict[str, int] = {}

    def hold(self, account: str, holder: H, size_bytes: int) -> None:
        """Set what a holder keeps; 0 releases it."""
        if not size_bytes and holder not in self._held.get(account, ()):
            return
        held = self._held.setdefault(account, {})
        added = size_bytes - held.get(holder, 0)
        held[holder] = size_bytes
        self._sums[account] = self._sums.get(account, 0) + added
        self.total_bytes += added
        if not size_bytes:
            del held[holder]
        if not held:
            del self._held[account], self._sums[account]

    def excess(self, account: str) -> H | None:
        """The holder that has to go after an account has grown: the oldest of that account if it is over its limit,
        else the oldest of the largest account if the total is; else None."""
        if self._sums.get(account, 0) <= self._account_max:
            if self.total_bytes <= self._total_max:
                return None
            account = max(self._sums, key=self._sums.__getitem__)
        return next(iter(self._held[account]))


@dataclass(slots=True)
class _Account:
    """balance_s: as of the time `at`; negative while it is overdrawn."""

    balance_s: float
    at: float
    light: deque[Callable[[], None]] | None = None
    heavy: deque[Callable[[], None]] | None = None
    timer: asyncio.TimerHandle | None = None


class CpuBudget:
    """Seconds of processor time for each account: `share` of one core, and at most `burst_s` at once.

    The work of an overdrawn account waits. The newest is resumed first, so that under overload some clients finish
    before their timeouts, and their refunds let the others go on. Clients that have already cost much come last.
    """

    def __init__(
        self,
        share: float = limits.UNAUTHENTICATED_CPU_SHARE,
        burst_s: float = limits.UNAUTHENTICATED_CPU_BURST_S,
    ) -> None:
        self._share, self._burst_s = share, burst_s
        self._accounts: dict[str, _Account] = {}

    def spend(self, name: str, cost_s: float) -> None:
        """Charge an account; a negative cost is a refund. The debt is limited to one burst, so that waiting ends."""
        account = self._account(name)
        account.balance_s = min(max(account.balance_s - cost_s, -self._burst_s), self._burst_s)
        if cost_s < 0 and (account.light or account.heavy):
            self._schedule(account, 0.0)

    def is_overdrawn(self, name: str) -> bool:
        return name in self._accounts and self._account(name).balance_s <= 0

    def defer(self, name: str, resume: Callable[[], None], *, is_heavy: bool = False) -> None:
        """Call `resume` when an overdrawn account can pay again. It must tolerate a client that has left. If too
        many wait, the oldest is never called, and its client runs into a timeout."""
        account = self._account(name)
        if account.light is None or account.heavy is None:
            account.light, account.heavy = (deque(maxlen=limits.DEFERRED_PER_ACCOUNT_MAX) for _ in range(2))
        (account.heavy if is_heavy else account.light).append(resume)
        if account.timer is None:
            self._schedule(account, -account.balance_s / self._share)

    async def turn(self, name: str, cost_s: float) -> None:
        """Wait until an account can pay, and charge it."""
        if not self.is_overdrawn(name):
            self.spend(name, cost_s)
            return
        waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()

        def resume() -> None:
            if not waiter.done():
                self.spend(name, cost_s)
                waiter.set_result(None)

        self.defer(name, resume)
        await waiter

    def _account(self, name: str) -> _Account:
        """The account with its present balance. Those that were not used for longest are forgotten."""
        account = self._accounts.pop(name, None) or _Account(self._burst_s, asyncio.get_running_loop().time())
        self._fill(account)
        self._accounts[name] = account
        if len(self._accounts) > limits.CPU_ACCOUNTS_MAX:
            for old in list(self._accounts)[: limits.CPU_ACCOUNTS_MAX // 4]:
                del self._accounts[old]
        return account

    def _fill(self, account: _Account) -> None:
        now = asyncio.get_running_loop().time()
        account.balance_s = min(account.balance_s + (now - account.at) * self._share, self._burst_s)
        account.at = now

    def _schedule(self, account: _Account, wait_s: float) -> None:
        if account.timer is not None:
            account.timer.cancel()
        loop = asyncio.get_running_loop()
        account.timer = loop.call_later(max(wait_s, 0.0) + _TICK_S, self._resume, account)

    def _resume(self, account: _Account) -> None:
        self._fill(account)
        account.timer = None
        for _ in range(limits.ADMITTED_AT_ONCE):
            if account.balance_s > 0 and account.light:
                account.light.pop()()
            elif account.balance_s > 0 and account.heavy:
                account.heavy.popleft()()
        if account.light or account.heavy:
            self._schedule(account, -account.balance_s / self._share)
