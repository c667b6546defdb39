"""Back-off, rate limits and concurrent jobs. They are here because cp, kds, xds and dp share no other package."""
