"""The folder of the data directory in which a replica keeps what it got when it founded or joined a cluster.

cluster/settings.yaml       its ID, addresses and inherited settings; written last, so it marks a member
cluster/ca.pem, ca.key      the cluster's CA
cluster/ID.pem, ID.key      its certificate
cluster/joining.json        its ID and secret, until a join is complete
"""

from __future__ import annotations

from pathlib import Path

from cp.runtime.settings.schema import Config

MEMBER_DIR = "cluster"


def member_dir(config: Config) -> Path:
    """Return the folder, which need not exist."""
    return Path(config.raft.data_dir) / MEMBER_DIR


def member_settings_file(config: Config) -> Path:
    """Return the file whose settings apply unless the operator's file or the environment has others."""
    return member_dir(config) / "settings.yaml"


def is_managed(config: Config) -> bool:
    """Return whether the replica keeps its own certificates, instead of using an operator's `raft.tlsDir`."""
    return config.raft.tls_dir == str(member_dir(config))
