"""Logins of people by OpenID Connect: the provider says who somebody is, the settings in which groups."""
