"""Authentication, authorization and auditing through the API, including attacks."""
