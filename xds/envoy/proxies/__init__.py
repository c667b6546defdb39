"""Keep the derived configuration of each connected proxy up to date, and pass its changes to the ADS server."""
