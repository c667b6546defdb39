"""Generate the Envoy resources for transparent proxying, where the host redirects connections and DNS to its proxy."""
