"""Encrypt sensitive records before they reach the Raft log, and rotate the keys (docs/security/key-rotation.md).

    master_keys (file, environment, Vault) ──wrap──> data keys, in the keyring record ──encrypt──> records (envelope)

    view, API, KDS  <── plain ──  store.EncryptedStore  ── encrypted ──>  log, snapshots, backups

inventory.py reports which key encrypts each record, and rotation.py switches encryption on and replaces keys.

Workers encrypt records, and the store does not encrypt files, because Raft must be able to vote without a key or Vault.
Only the sensitive kinds are encrypted, or each rotation would write every Dataplane again.
"""
