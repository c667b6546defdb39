"""End-to-end tests, which run whole installations beside real third-party programs."""
