"""An nftables table that belongs to this process, and so outlasts another program's `nft flush ruleset`.

The kernel deletes it when the process exits.
See the table flag `owner` in nft(8); it needs Linux 5.12 and libnftables 0.9.9.

So it cannot hold the redirection itself, which must stay if the reconciler dies.
"""

import ctypes
import secrets
import threading
from collections.abc import Mapping, Sequence

from dp.transparent_proxy.model import Family, Table
from dp.transparent_proxy.nftables import ruleset
from dp.transparent_proxy.programs import CannotInstall, call, find
from mesh.tasks.memory import release_free_memory

# The library has global state.
_LOCK = threading.Lock()


class OwnedTable:
    """A process-owned nftables table.

    It uses libnftables, because the owner is a netlink socket, which the command `nft` would close.
    """

    def __init__(self) -> None:
        # A ruleset that was saved with this table must still load at the next boot, so the name is never reused.
        self.name = f"raftmesh_{secrets.token_hex(4)}"
        self._library: ctypes.CDLL | None = None
        self._context = ctypes.c_void_p()
        self._rules = ""

    def replace(self, tables: Mapping[Family, Sequence[Table]]) -> None:
        """Replace its rules. Raises CannotInstall."""
        self.load("".join(ruleset(tables[family], family, self.name, is_owned=True) for family in tables))

    def load(self, rules: str) -> None:
        """Run nft commands, unless they are those of the last attempt. Raises CannotInstall."""
        if rules == self._rules:
            return
        self._rules = rules
        with _LOCK:
            library = self._library or self._open()
            has_failed = library.nft_run_cmd_from_buffer(self._context, rules.encode())
            reason = library.nft_ctx_get_error_buffer(self._context).decode().partition("\n")[0]
            self._drop_cache(library)
        if has_failed:
            raise CannotInstall(
                f"nftables: {reason}; tables with an owner need Linux 5.12 and nftables 0.9.9"
            )

    def _drop_cache(self, library: ctypes.CDLL) -> None:
        """Free the library's copy of the ruleset, which takes half a megabyte for each table of the host."""
        # It does so only after an error, or together with the socket that owns the table.
        library.nft_run_cmd_from_buffer(self._context, f"list table ip {self.name}_absent".encode())
        library.nft_ctx_get_error_buffer(self._context)  # which empties that buffer
        release_free_memory()

    def _open(self) -> ctypes.CDLL:
        try:
            library = ctypes.CDLL("libnftables.so.1")
        except OSError:
            raise CannotInstall("libnftables is missing; install the package nftables") from None
        # The library exits the process if it cannot reach the kernel's nftables, so let the command try first.
        call([find("nft") or "nft", "list", "tables"])
        library.nft_ctx_new.restype = ctypes.c_void_p
        library.nft_ctx_get_error_buffer.restype = ctypes.c_char_p
        self._context = ctypes.c_void_p(library.nft_ctx_new(0))
        library.nft_ctx_buffer_error(self._context)
        self._library = library
        return library
