"""Traffic statistics, the discovery of metrics endpoints, and the audit of derived configurations."""
