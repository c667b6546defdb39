"""The resources of a proxy to which its host redirects connections and DNS queries."""
