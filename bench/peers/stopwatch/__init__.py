"""A directory for PYTHONPATH, which makes Python import its sitecustomize.py at the start."""
