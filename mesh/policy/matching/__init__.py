"""Decides which policies select a proxy, and which destinations the elements of their `to` lists refer to."""
