"""The Docker Compose commands, and their client for Docker's API."""
