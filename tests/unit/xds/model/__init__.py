"""The services, endpoints, localities and policy sets from which configuration is derived."""
