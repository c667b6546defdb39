"""What this build calls itself, and what it supports."""

# The newest cluster version that this build supports (raftstore/state/cluster_version.py). It supports all older ones.
VERSION = 2
