"""Read destinations, endpoints, merged policies and other zones from the view, as inputs for the generators."""
