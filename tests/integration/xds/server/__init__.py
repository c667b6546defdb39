"""The ADS server over real gRPC connections."""
