"""Wraps interfaces of Linux for which Python has no module: sock_diag, NFQUEUE, process descriptors and sd_notify."""
