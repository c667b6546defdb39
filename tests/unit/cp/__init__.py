"""The control plane's core, with its initial resources and signing keys."""
