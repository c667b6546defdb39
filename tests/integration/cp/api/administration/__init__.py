"""The endpoints for tokens, revocations, zone links, upgrades and the web UI."""
