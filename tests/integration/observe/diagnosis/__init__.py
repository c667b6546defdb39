"""An example for every analyzer, and the consequences of problems."""
