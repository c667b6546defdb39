"""Admission: from a document to a resource or its validation errors (labels, zone, defaults, validation)."""
