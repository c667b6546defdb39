"""All tests and scenarios. CONTRIBUTING.md says how to run them, and where a new one belongs."""
