"""The scenarios, by subject. Each module here is imported, and declares its own with `@scenario`."""
