"""Turns a submitted document into a validated resource with its labels and defaults, or into a list of errors.

It also defines the resources that a control plane creates by default, such as a new mesh's initial policies.
"""
