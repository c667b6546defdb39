"""Encryption at rest (docs/security/encryption.md, docs/adr/0043).

    master_keys (file, environment, Vault) ──wrap──> data keys, in the keyring record ──encrypt──> records (envelope)

    view, API, KDS  <── plain ──  store.EncryptedStore  ── encrypted ──>  log, snapshots, backups

inventory: what is encrypted with which key. rotation: switches encryption on, and replaces keys.
"""
