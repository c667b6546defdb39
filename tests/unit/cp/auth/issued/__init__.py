"""The records and limits of issued tokens."""
