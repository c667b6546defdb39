"""The restore epoch of a cluster: one unbroken history of its log.

A restore, a recovery and an empty start each begin a new one. Its id is random, because the same backup may be restored
twice. The record is named after the range of indexes (docs/adr/0022), so that of a backup does not count.
"""

from __future__ import annotations

import secrets
from collections.abc import Iterator
from functools import partial
from typing import Any

from cp.runtime.settings.schema import Config
from cp.write.provisioning import Need
from mesh.reader import Reader
from mesh.records import KEYS_RESTORED, RESTORE_EPOCH
from mesh.records.values import Epoch
from mesh.view import View
from raftstore.limits import RESTORE_EPOCH_GAP

# Tokens of 12 characters each; a record may have 1 MiB.
CONFIRMED_MAX = 50_000


def first_index(view: View) -> int:
    """Return the index below which everything was written in an earlier epoch."""
    return view.index - view.index % RESTORE_EPOCH_GAP


def epoch_number(view: View) -> str:
    """Return the suffix of the record of the present epoch."""
    return str(view.index // RESTORE_EPOCH_GAP)


def epoch_of(view: View) -> Epoch:
    """Return the present epoch."""
    return RESTORE_EPOCH.get(view, epoch_number(view)) or Epoch()


def awaits_keys(config: Config, reader: Reader) -> bool:
    """Return whether Kubernetes Secrets may have keys that the log lacks; new ones would take their place."""
    if not config.raft.stateful_set.name or not isinstance(reader, View):
        return False
    return KEYS_RESTORED.stored(reader, epoch_number(reader)) is None


def new_epoch(reader: Reader) -> Iterator[Need]:
    """Yield the record of the present epoch, if it is absent."""
    if isinstance(reader, View) and not epoch_of(reader).id:
        yield Need("id of the restore epoch", "", partial(_with_new_id, epoch_number(reader)))


def _with_new_id(number: str, reader: Reader, now_s: float) -> list[dict[str, Any]]:
    return [RESTORE_EPOCH.document(Epoch(secrets.token_hex(6)), number)]
