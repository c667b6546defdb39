"""The data-plane runner: bootstraps and supervises the Envoy beside one service.

The runner has no knowledge of policies. It requests a bootstrap from any control plane and starts Envoy with it. From
then on Envoy connects to the control planes itself, or, with a cache, through the runner (dp/cache).
"""
