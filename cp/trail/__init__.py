"""The audit trail: every change by a user, with its author, reason, former value and new value (docs/design/store.md).

marking     decides which transactions the store records, and keeps keys out of the recorded values
segments    the format: single revisions, and the compressed chunks that replace them
filters     selects changes by range, key, author and text
reading     finds the revisions that match a filter
window      derives revisions from the recent commits, until an upgraded cluster has its trail
keeper      on the leader: compresses revisions, and deletes the oldest chunks
capacity    forecasts whether the size limit will shorten the trail
log_lines   repeats each change in the audit log
"""
