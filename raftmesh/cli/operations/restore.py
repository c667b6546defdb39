"""`raftmesh restore`: create a replica's data directory from a backup."""

import asyncio
import os
import sys
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import click
import msgspec

from cp.auth.tokens import USER
from cp.initial_resources import ADMIN_TOKEN
from cp.pki.certificates.kept_certificate import restore_certificate
from cp.pki.encryption.envelope import KeyProblem
from cp.pki.encryption.keyring import KEYRING, DataKeys, read_keyring
from cp.restore.later_revocations import merged_lists, merged_uses
from cp.runtime.settings.loader import load
from cp.runtime.settings.security_profile import resolve_strict
from mesh.features import Feature
from mesh.formats.settings import SettingsError
from mesh.records import STRICT_PROFILE
from raftmesh.cli.command import command
from raftmesh.cli.errors import CommandError
from raftmesh.cli.output import Progress, pluralize, show
from raftmesh.cli.parameters import PATH, flag, output_option, pass_flags
from raftmesh_base.private_files import keeping_owner
from raftstore.errors import StoreError
from raftstore.log.restoring import restoring
from raftstore.net.certificates import CA_CERT, check_node_id, cluster_id
from raftstore.replica.offline_recovery import read_state
from raftstore.service.backup import read_backup
from raftstore.service.backup import restore as restore_store
from raftstore.state.cluster_version import version_of
from raftstore.state.records import State
from raftstore.types import Key, Record

_REVIVED = (
    "Warning: tokens and instances that were revoked after the backup are valid again, and so are join tokens that "
    "were used since; see --revocations-from.\n"
)
_AFTER_RESTORE = (
    "Warning: signing keys that were deleted after the backup are valid again, and later "
    "signing keys are lost; see `raftmesh docs operations/backup#tokens-after-a-restore`."
)
_WITHOUT_HISTORY = (
    "Warning: this backup is of an earlier cluster version, which kept no lasting history. "
    "Run `raftmesh cluster finish-upgrade` after the start to begin it."
)


@dataclass(frozen=True)
class ReplicaFlags:
    """The replica that a backup is restored for."""

    config: Path | None = flag(
        "--config",
        type=PATH,
        metavar="FILE",
        help="the replica's settings: the defaults of the next four flags, and the key of an encrypted backup",
    )
    data_dir: Path | None = flag("--data-dir", type=PATH, help="the replica's raft.dataDir; must be empty")
    node_id: str = flag(
        "--node-id", default="", metavar="ID", help="the replica's raft.nodeId (default: cp-1)"
    )
    voters: Sequence[str] = flag(
        "--voter",
        multiple=True,
        metavar="ID",
        help="an initial voter of the new cluster; repeat for each (default: only this replica)",
    )
    tls_dir: Path | None = flag("--tls-dir", type=PATH, help="the replica's raft.tlsDir, with a new CA")


def _with_settings(flags: ReplicaFlags) -> ReplicaFlags:
    """Fill in the flags that are not given from the settings of --config. Raises CommandError."""
    if flags.config is None:
        return flags
    try:
        raft = load(flags.config, os.environ).config.raft
    except SettingsError as error:
        raise CommandError(f"--config: {error}") from None
    if raft.join and not flags.voters:
        raise CommandError(
            "--voter: required, because with raft.join the peers of --config are not the new voters"
        )
    node_id = flags.node_id or raft.node_id
    return replace(
        flags,
        data_dir=flags.data_dir or Path(raft.data_dir),
        node_id=node_id,
        voters=flags.voters or sorted({node_id, *(peer.partition("=")[0] for peer in raft.peers)}),
        tls_dir=flags.tls_dir or (Path(raft.tls_dir) if raft.tls_dir else None),
    )


@command()
@click.argument("file", type=PATH, help="a file created by `raftmesh backup`")
@pass_flags(ReplicaFlags)
@click.option(
    "--user-token-key",
    type=click.Choice(("replace", "keep")),
    help="replace invalidates all user tokens; "
    "must be the same for all voters (default: replace in the strict profile)",
)
@click.option(
    "--revocations-from",
    "newer",
    type=PATH,
    help="a newer backup or a stopped replica's data directory, whose revocations and uses of join tokens are kept; "
    "the same for all voters",
)
@output_option()
def restore(
    file: Path, flags: ReplicaFlags, user_token_key: str | None, newer: Path | None, output: str
) -> None:
    """Create the data directory of a new cluster from a backup."""
    flags = _with_settings(flags)
    data_dir, node_id = flags.data_dir, flags.node_id or "cp-1"
    if data_dir is None:
        raise click.UsageError("the following arguments are required: --data-dir, or --config")
    voters = list(flags.voters) or [node_id]
    try:
        for name in (node_id, *voters):
            check_node_id(name)
        if len(voters) > 1 and flags.tls_dir is None:
            raise CommandError(
                "--tls-dir: required with several voters, which use mutual TLS; create a new CA with `raftmesh cert ca`"
            )
        cluster = cluster_id(flags.tls_dir / CA_CERT) if flags.tls_dir else node_id
        with Progress() as progress, keeping_owner(data_dir), restoring(data_dir):
            progress.show(f"verifying {file}")
            state = read_backup(file).state
            records = _decrypted(state, flags.config)
            newer_records = _newer_records(newer, flags.config)
            lists = list(merged_lists(records, newer_records, state.index))
            progress.show(f"writing {len(records)} records")
            omitted = _omitted_secrets(records, user_token_key, flags.config)
            header = restore_store(
                file,
                data_dir,
                cluster_id=cluster,
                node_id=node_id,
                voters=voters,
                without=omitted,
                replacements=[*lists, *merged_uses(records, newer_records, state.index)],
            )
            kept = restore_certificate(records, data_dir) if len(voters) == 1 else None
    except (StoreError, OSError, SettingsError) as error:
        raise CommandError(str(error)) from error
    # Count the file's records, as `backup` does. The new snapshot may lack secrets, and have later revocations.
    lines = [f"restored {len(records)} records at index {header.index} into {data_dir} for {node_id}"]
    if newer:
        lines.append(
            f"kept the revocations of {newer}, in {pluralize(len(lists), 'list')}, and its uses of join tokens"
        )
    if omitted:
        lines.append(
            "the key for user tokens will be replaced: log in again, or use the replica's local token"
        )
    if kept is not None:
        lines.append(f"restored the server's certificate, which proxies trust, as {kept}")
        if flags.tls_dir:
            lines.append(f"delete {kept.parent} when all proxies have the new CA (--ca-cert-file)")
    if others := ", ".join(voter for voter in sorted(voters) if voter != node_id):
        lines.append(f"before you start it, restore the same file for {others} with the same voters")
    replica = {"nodeId": node_id, "voters": voters, "dataDir": str(data_dir)}
    show(output, {"index": header.index, "records": len(records), **replica}, *lines)
    print(_AFTER_RESTORE if newer else _REVIVED + _AFTER_RESTORE, file=sys.stderr)
    if version_of(state) < Feature.AUDIT_TRAIL.version:
        print(_WITHOUT_HISTORY, file=sys.stderr)


def _newer_records(path: Path | None, config: Path | None) -> list[Record]:
    if path is None:
        return []
    return _decrypted(read_state(path) if path.is_dir() else read_backup(path).state, config)


def _omitted_secrets(records: Sequence[Record], choice: str | None, config: Path | None) -> list[Key]:
    """Return the secrets to leave out, so that users who were revoked after the backup stay locked out.

    All voters must start from the same state, so the cluster creates the new key itself.
    """
    keys = [record.key for record in records]
    if choice is None:
        is_founded_strict = Key(*STRICT_PROFILE.key()) in keys
        # Without a file, the other variables need not be those of a replica.
        environ = {
            name: value for name, value in os.environ.items() if config or name.endswith("_SECURITY_PROFILE")
        }
        settings = load(config, environ).config
        choice = "replace" if resolve_strict(settings, is_founded_strict) else "keep"
    if choice == "keep":
        return []
    secrets = (key for key in keys if key.kind == USER.kind)
    return [key for key in secrets if key.name == ADMIN_TOKEN or key.name.startswith(USER.prefix)]


def _decrypted(state: State, config: Path | None) -> list[Record]:
    """Decrypt a backup's records, which detects a missing key before anything is written. Raises CommandError."""
    keyring = state.get(KEYRING)
    if keyring is None:
        return list(state.scan())
    try:
        keys = DataKeys(load(config, os.environ).config.encryption)
        asyncio.run(keys.unlock(read_keyring(keyring.value)))
        return [
            msgspec.structs.replace(record, value=keys.plain(record.key, record.value))
            for record in state.scan()
        ]
    except (SettingsError, KeyProblem) as error:
        raise CommandError(
            f"the backup is encrypted: {error} (in the file of --config, or the environment)"
        ) from None
