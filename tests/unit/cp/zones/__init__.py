"""The changes when a zone joins Global, and zone reports."""
