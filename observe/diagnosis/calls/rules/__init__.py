"""The rules that decide whether calls are bad. detection.py lists them."""
