"""Encrypt sensitive records before they reach the Raft log, and rotate the keys (docs/security/encryption.md, ADR 43).

    master_keys (file, environment, Vault) ──wrap──> data keys, in the keyring record ──encrypt──> records (envelope)

    view, API, KDS  <── plain ──  store.EncryptedStore  ── encrypted ──>  log, snapshots, backups

inventory.py reports which key encrypts each record, and rotation.py switches encryption on and replaces keys.
"""
