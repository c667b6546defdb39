"""Clusters of real replica processes, through their API and their proxies."""
