"""The services and calls of a company of any size: teams whose services call each other, and other teams' APIs."""

from __future__ import annotations

import random
from typing import NamedTuple

TEAMS = (
    "storefront", "checkout", "catalog", "payments", "shipping", "accounts", "search", "pricing", "inventory",
    "marketing", "support", "billing", "fraud", "reviews", "media", "analytics", "partners", "returns", "tax",
    "loyalty",
)  # fmt: skip
_PARTS = (
    "api", "worker", "query", "rules", "events", "export", "cache", "audit", "index", "db", "sync", "admin", "jobs",
    "stream", "mailer", "quota", "report", "import", "config", "ledger", "files", "hooks", "model", "queue", "store",
)  # fmt: skip
_CALLS_PER_SERVICE = 1.87


class Service(NamedTuple):
    name: str
    team: str


def company(teams: int, size: int) -> tuple[list[Service], dict[tuple[Service, Service], int]]:
    """`teams` times `size` services, and the requests per second of each call. The same for the same arguments."""
    chance = random.Random(teams)
    services = [Service(f"{team}-{part}", team) for team in TEAMS[:teams] for part in _PARTS[:size]]
    pairs = set()
    for number in range(1, len(services)):
        team, part = divmod(number, size)
        caller = (
            team * size + chance.randrange((part + 1) // 2)
            if part
            else chance.randrange((team + 1) // 2) * size
        )
        pairs.add((caller, number))
    while len(pairs) < round(len(services) * _CALLS_PER_SERVICE) and len(services) > 5:
        caller = chance.randrange(len(services))
        is_local = chance.random() < 0.85
        callee = (
            caller // size * size + chance.randrange(size) if is_local else chance.randrange(teams) * size
        )
        if caller < callee:
            pairs.add((caller, callee))
    return services, {
        (services[a], services[b]): round(10 ** chance.uniform(0, 2.5)) for a, b in sorted(pairs)
    }
