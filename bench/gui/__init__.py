"""Measure how fast the web UI draws a large mesh in Chromium, and how soon it shows a change."""
