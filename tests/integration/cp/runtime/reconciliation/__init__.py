"""The provisioning of resources by controllers."""
