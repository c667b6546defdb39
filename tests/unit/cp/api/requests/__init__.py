"""Request authentication, CORS and error responses."""
