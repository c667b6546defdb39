"""The README and the guides, whose commands are run as they are written."""
