"""Contains the configuration checks that only need resources, and no running control plane.

Each module registers its analyzers when it is imported.
"""
