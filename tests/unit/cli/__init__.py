"""The command line's parsing, contexts, output and documented examples."""
