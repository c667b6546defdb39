"""What policies cost for each request."""
