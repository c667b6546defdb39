"""The HTTP-level conventions that the server and its clients share: limits, responses and credentials."""
