"""Control of the Envoy process: admin interface, draining and runtime flags."""
