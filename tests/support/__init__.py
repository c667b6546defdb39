"""Everything that tests share: rigs, documents and fixtures. No test module imports another."""
