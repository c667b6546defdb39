"""Runs the host's iptables or nft, whichever is in use."""

import contextlib
import os
import shutil
import subprocess
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from dp.errors import RunnerError
from dp.transparent_proxy import iptables, nftables
from dp.transparent_proxy.iptables import has_ours, join_restore_inputs, removal_text, restore_text
from dp.transparent_proxy.model import Family, Table
from dp.transparent_proxy.nftables import TABLE, removal, ruleset
from dp.transparent_proxy.rules import DOCKER, QUEUE_CALLS

PLACES: Final = ("/usr/sbin", "/sbin", "/usr/bin", "/bin")
NAMES: Final[Mapping[Family, str]] = {"ipv4": "iptables", "ipv6": "ip6tables"}
TIMEOUT_S = 60.0
# What iptables-save prints for tables without rules.
_EMPTY = ("#", "*", ":", "COMMIT")


class CannotInstall(RunnerError):
    """The rules cannot be installed or removed. The message names the reason and a remedy."""


def find(program: str) -> str | None:
    """Return the path of a program, also if the caller's PATH lacks the administrator's directories."""
    return shutil.which(program) or shutil.which(program, path=os.pathsep.join(PLACES))


def call(command: Sequence[str], text: str = "", timeout_s: float = TIMEOUT_S) -> str:
    """Return the output of a program. Raises CannotInstall with what it complained about."""
    try:
        # The comments of other programs' rules may have any encoding.
        done = subprocess.run(
            command, input=text, capture_output=True, errors="replace", timeout=timeout_s, check=False
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise CannotInstall(f"{command[0]}: {error}") from None
    if done.returncode:
        raise CannotInstall(f"{' '.join(command)}: {done.stderr.strip() or f'exit status {done.returncode}'}")
    return done.stdout


class Iptables(NamedTuple):
    """The iptables commands of one mode (nft or legacy) for one address family.

    Attributes:
        saved: The output of `iptables-save` when this object was created.
    """

    family: Family
    command: str
    save: str
    restore: str
    saved: str
    options: Sequence[str] = ()

    @property
    def has_rules(self) -> bool:
        return any(line and not line.startswith(_EMPTY) for line in self.saved.splitlines())

    @property
    def has_ours(self) -> bool:
        return has_ours(self.saved)

    @property
    def is_incompatible(self) -> bool:
        """Whether nft has written rules to a table that we need, so that iptables can no longer list it."""
        return any(f"`{table}' is incompatible" in self.saved for table in ("raw", "nat", "mangle"))

    @property
    def has_docker_dns(self) -> bool:
        return f":{DOCKER} " in self.saved

    @property
    def forwarded_ports(self) -> set[int]:
        return iptables.forwarded_ports(self.saved)

    @property
    def is_last(self) -> bool:
        return iptables.is_last(self.saved)

    @property
    def matches_ttl(self) -> bool:
        """Whether the kernel accepts a rule for the TTL."""
        return self._accepts("-m ttl --ttl-eq 1" if self.family == "ipv4" else "-m hl --hl-eq 1")

    @property
    def can_queue(self) -> bool:
        """Whether the kernel can pass packets to a process."""
        return self._accepts(f"-j {QUEUE_CALLS.target}")

    def _accepts(self, options: str) -> bool:
        """Try a rule in a chain to which no packet is sent."""
        chain = f"{iptables.CHAIN}TEST"
        # With our comment, the next installation removes the rule if this process is killed in between.
        rule = f"-A {chain} -m comment --comment {iptables.COMMENT}test {options}"
        restore = [self.restore, *self.options, "--noflush"]
        try:
            call(restore, f"*nat\n:{chain} - [0:0]\n{rule}\nCOMMIT\n")
        except CannotInstall:
            return False
        call(restore, f"*nat\n-F {chain}\n-X {chain}\nCOMMIT\n")
        return True

    def list_rules(self) -> list[str]:
        """Return the present rules, also those of others. Raises CannotInstall."""
        return [line for line in call([self.save]).splitlines() if line.startswith("-A ")]

    def own_rules(self) -> list[str]:
        """Return our present rules. Raises CannotInstall."""
        return list(filter(has_ours, self.list_rules()))

    def install(self, tables: Sequence[Table], *, comments: bool = True) -> None:
        """Replace our rules. Raises CannotInstall."""
        text = join_restore_inputs(self._removal() or "", restore_text(tables, comments=comments))
        call([self.restore, *self.options, "--noflush"], text)

    def remove(self) -> bool:
        """Remove our rules. False if there were none. Raises CannotInstall."""
        text = self._removal()
        if text is not None:
            call([self.restore, *self.options, "--noflush"], text)
        return text is not None

    def _removal(self) -> str | None:
        try:
            return removal_text(call([self.save]))
        except ValueError as error:
            raise CannotInstall(
                f"{self.command}: {error}, so they cannot be told apart from other programs' rules; "
                f"remove them with `{self.command} -t nat`"
            ) from None


class Nft(NamedTuple):
    """nft for one family."""

    family: Family
    command: str
    # Docker's own rules are asked after ours.
    has_docker_dns: bool = False
    is_last: bool = True
    matches_ttl: bool = True

    @property
    def can_queue(self) -> bool:
        """Whether the kernel can pass packets to a process."""
        table = Table("mangle", rules={"OUTPUT": [QUEUE_CALLS]})
        try:
            call([self.command, "--check", "-f", "-"], ruleset([table], self.family))
        except CannotInstall:
            return False
        return True

    @property
    def forwarded_ports(self) -> set[int]:
        return nftables.forwarded_ports(call([self.command, "list", "ruleset"]))

    @property
    def has_ours(self) -> bool:
        ours = f"table {'ip' if self.family == 'ipv4' else 'ip6'} {TABLE}\n"
        return ours in call([self.command, "list", "tables"])

    def list_rules(self) -> list[str]:
        """Return the present rules of our table; those of other tables cannot displace them."""
        try:
            listed = call([self.command, "list", "table", "ip" if self.family == "ipv4" else "ip6", TABLE])
        except CannotInstall:
            return []  # the table does not exist
        return [line.strip() for line in listed.splitlines() if ' comment "' in line]

    def own_rules(self) -> list[str]:
        """Return our present rules."""
        return self.list_rules()

    def install(self, tables: Sequence[Table], *, comments: bool = True) -> None:
        call([self.command, "-f", "-"], ruleset(tables, self.family))

    def remove(self) -> bool:
        """Remove our rules. False if there were none. Raises CannotInstall."""
        if not self.has_ours:
            return False
        call([self.command, "-f", "-"], removal(self.family))
        return True


type Filter = Iptables | Nft


def own_rules(filters: Iterable[Filter]) -> list[str]:
    """Return our present rules in these packet filters. Raises CannotInstall."""
    return [rule for packet_filter in filters for rule in packet_filter.own_rules()]


def find_filters(family: Family, given: Mapping[str, str], wait_s: int, interval_us: int) -> Iterator[Filter]:
    """Yield the host's working packet filters for one address family.

    Args:
        given: The configured paths by command name, such as `iptables-save`.
    """
    name = NAMES[family]
    names = [given.get(f"{name}{suffix}", "") for suffix in ("", "-save", "-restore")]
    if any(names):
        if not all(names):
            raise CannotInstall(f"iptablesExecutables: specify all of {name}, {name}-save and {name}-restore")
        candidates = [names]
    else:
        modes = (f"{name}-nft", f"{name}-legacy", name)
        candidates = [
            [find(f"{mode}{suffix}") or "" for suffix in ("", "-save", "-restore")] for mode in modes
        ]
    seen = set()
    for command, save, restore in candidates:
        if not (command and save and restore):
            continue
        with contextlib.suppress(CannotInstall):
            mode = "legacy" if "(nf_tables)" not in call([command, "--version"]) else "nft"
            if mode in seen:
                continue
            options = [f"--wait={wait_s}"] if mode == "legacy" and wait_s else []
            options += [f"--wait-interval={interval_us}"] if options and interval_us else []
            seen.add(mode)
            yield Iptables(family, command, save, restore, call([save]), options)
    if (nft := find("nft")) is not None:
        with contextlib.suppress(CannotInstall):
            call([nft, "list", "tables"])
            yield Nft(family, nft)


def choose_filter(filters: Sequence[Filter]) -> Filter | None:
    """Return the packet filter in which to install the rules.

    In order of preference: the iptables with Docker's DNS chain, one that has rules, any iptables (nft mode first), and
    nft.
    """
    modes = [candidate for candidate in filters if isinstance(candidate, Iptables)]
    if any(mode.is_incompatible for mode in modes):
        # Rules that cannot be listed can be neither checked nor removed.
        return filters[-1]
    for preferred in (
        [candidate for candidate in modes if candidate.has_docker_dns],
        [candidate for candidate in modes if candidate.has_rules],
        modes,
        filters,
    ):
        if preferred:
            return preferred[0]
    return None
