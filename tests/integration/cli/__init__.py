"""The command line as a whole: startup, imports, completion and naming."""
