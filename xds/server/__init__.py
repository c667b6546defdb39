"""Serve ADS, health discovery and traffic reports to proxies over gRPC, and admit and limit their streams.

Begin with ads_server.py, and then stream.py.
"""
