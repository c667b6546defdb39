"""Time the event-loop iterations of a benchmarked process.

With this directory on PYTHONPATH, Python imports its sitecustomize.py at startup.
"""
