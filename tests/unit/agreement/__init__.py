"""The agreement between policy inspection and Envoy's configuration in random meshes.

A name that two parts compute can be right in the tests of each, and differ where they meet. Tests with processes
cover too few combinations to find that. The meshes come from a plain seed, because shrinking would need hundreds of
them for each failure.
"""
