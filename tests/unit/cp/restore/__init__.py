"""Withholding outdated configuration from proxies after a restore."""
