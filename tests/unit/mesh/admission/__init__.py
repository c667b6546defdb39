"""The defaults, labels and checks that apply when a resource is written."""
