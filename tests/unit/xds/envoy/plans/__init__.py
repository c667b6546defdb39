"""The resource plans of zone ingresses and egresses."""
