"""The HTTP API as a whole: paths, access, preconditions, OpenAPI and fuzzing."""
