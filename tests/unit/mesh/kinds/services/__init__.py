"""The validation of services, data sources and hostname generators."""
