"""The live view of a worker, and a window of its past."""
