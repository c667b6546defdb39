"""The commands that generate credentials and finish upgrades."""
