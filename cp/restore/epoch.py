"""The restore epoch of a cluster: one unbroken history of its log.

A restore, a recovery and an empty start each begin a new one. Its id is random, because the same backup may be restored
twice. The record is named after the range of indexes (docs/adr/0022), so that of a backup does not count.
"""

from __future__ import annotations

import secrets
from collections.abc import Iterator
from functools import lru_cache, partial
from typing import Any

import msgspec

from cp.write.provisioning import Need
from mesh.reader import Reader
from mesh.view import View
from raftstore.limits import RESTORE_EPOCH_GAP

PREFIX = "restore-epoch."
# Tokens of 12 characters each; a record may have 1 MiB.
CONFIRMED_MAX = 50_000


class Epoch(msgspec.Struct, frozen=True):
    """id: "" until the record is written. confirmed: the tokens of the held changes that an operator confirmed."""

    id: str = ""
    confirmed: tuple[str, ...] = ()


def first_index(view: View) -> int:
    """The index below which everything was written in an earlier epoch."""
    return view.index - view.index % RESTORE_EPOCH_GAP


def record_name(view: View) -> str:
    """The name of the Config with the present epoch."""
    return f"{PREFIX}{view.index // RESTORE_EPOCH_GAP}"


def epoch_of(view: View) -> Epoch:
    """The present epoch."""
    record = view.get("Config", "", record_name(view))
    return Epoch() if record is None else _decoded(record.spec.config)


@lru_cache(maxsize=4)
def _decoded(text: str) -> Epoch:
    return msgspec.json.decode(text, type=Epoch)


def document_of(name: str, epoch: Epoch) -> dict[str, Any]:
    """The document of the record."""
    return {"type": "Config", "name": name, "config": msgspec.json.encode(epoch).decode()}


def new_epoch(reader: Reader) -> Iterator[Need]:
    """The record of the present epoch, if it is absent."""
    if isinstance(reader, View) and not epoch_of(reader).id:
        yield Need("id of the restore epoch", "", partial(_with_new_id, record_name(reader)))


def _with_new_id(name: str, reader: Reader, now_s: float) -> list[dict[str, Any]]:
    return [document_of(name, Epoch(secrets.token_hex(6)))]
