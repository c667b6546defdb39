"""The custom resources of Kuma: their definitions, and how each becomes a resource."""
