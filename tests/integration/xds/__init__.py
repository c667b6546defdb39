"""The xDS implementation against a real Envoy and its protobuf definitions."""
