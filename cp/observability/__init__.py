"""Traffic statistics and the discovery of metrics endpoints."""
