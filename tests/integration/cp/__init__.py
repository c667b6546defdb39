"""The control plane's core, mostly as a worker in the test's process."""
