"""Defines the resources of a service mesh, validates them, and computes which policies apply to each proxy.

Begin with resource.py for the form of a resource, view.py for a snapshot of all of them, and kinds/ for their fields.
"""
