"""Reconcile MeshIdentities: write their statuses, and a MeshTrust for each bundled CA."""
