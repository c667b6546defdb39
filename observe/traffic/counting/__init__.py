"""Counts the calls that the proxies of one worker report.

collector.py receives the reports, series.py maps the name of each Envoy statistic to its series, and table.py keeps the
edges within fixed limits of memory.
"""
