"""Back-off and concurrent jobs. They are no part of the model, but cp, kds, xds and dp share no other package."""
