"""Makes docs/reference from the declarations of settings, kinds and commands: `python -m scripts.reference`."""
