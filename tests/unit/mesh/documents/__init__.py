"""Resource documents: encoding, schemas, diffs and label selectors."""
