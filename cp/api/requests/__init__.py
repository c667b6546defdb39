"""Handle the steps that all API requests share: authentication, parameters, read consistency, auditing and errors."""
