"""The command line's compatibility with kumactl."""
