"""The runner's options, reports, restarts and working directory."""
