"""The generated Docker Compose overlay, and the Docker API client."""
