"""The lifecycle of proxies in the log: registration, presence, status reports, removal."""
