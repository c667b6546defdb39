"""Build the parts of Envoy's API messages that many resources share, such as filters, routes and TLS sockets."""
