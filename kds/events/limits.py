"""The limits of a link between clusters, with their reasons."""

from __future__ import annotations

KIB = 1 << 10
MIB = 1 << 20

# --- messages -----------------------------------------------------------------------------
# gRPC refuses messages of more than 4 MiB by default. Smaller parts also let the messages of other streams through.
PART_BYTES = 256 * KIB
# The largest transaction of the log (8 MiB) with the labels that its copies get.
MESSAGE_BYTES_MAX = 32 * MIB
# Before the peer has introduced itself.
HELLO_BYTES_MAX = 64 * KIB
# Frames are collected up to this size, because each message costs gRPC as much as ten events.
BATCH_BYTES = 128 * KIB

# --- flow ---------------------------------------------------------------------------------
# What a sender may send before the receiver has written it. A single larger message is sent when nothing is under way.
WINDOW_BYTES = 4 * MIB
# A peer that has sent more than the window and one message ignores flow control. Parts have a byte of flags each.
UNPROCESSED_BYTES_MAX = WINDOW_BYTES + MESSAGE_BYTES_MAX + PART_BYTES
# Log entries or resources that a sender looks at before other tasks run: some milliseconds.
SLICE = 100

# --- writes of the receiver -----------------------------------------------------------------
# Commits are joined in one transaction up to this size. It must be below the limits of raftstore, because a commit that
# exceeds these is written in several transactions.
WRITES_MAX = 1_000
WRITE_BYTES_MAX = 2 * MIB
# How far the position may advance without events before it is written. Each write is an event in the log of its
# cluster, and so lets the peer's position advance by one: 1 would never end.
UNWRITTEN_INDEXES_MAX = 1_000
WRITE_TIMEOUT_S = 5.0
WRITE_RETRY_S = 0.5
# How often a replica whose view is not complete yet says that it waits.
VIEW_WAIT_S = 10.0

# --- time -----------------------------------------------------------------------------------
# As often as any watch of the log.
BOOKMARK_S = 10.0
# Three bookmarks: a connection that delivers nothing for so long is dead, whatever TCP says.
SILENCE_S = 30.0

# --- comparison -------------------------------------------------------------------------------
# A range with so many resources or fewer is listed, a larger one is divided in sixteen.
LISTED_MAX = 32
# Fingerprints that are kept, so that fifty zones that return at once do not compute each fifty times.
FINGERPRINTS_MAX = 50_000
# Ranges per message: some milliseconds of work.
RANGES_MAX = 64
# Questions without an answer: enough for the ranges of a million resources.
QUESTIONS_MAX = 2_000

# --- reports ----------------------------------------------------------------------------------
PROBLEMS_MAX = 100
# CA certificates that a zone reports with what it holds: those of about a hundred meshes.
ROOTS_BYTES_MAX = 192 * KIB
# The revoked zone tokens that it reports: several hundred.
REVOKED_CHARS_MAX = 32 * KIB
