"""The test tools themselves: the fake Envoy, seeds and simulated links."""
