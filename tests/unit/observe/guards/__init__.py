"""The scope, measurements and verdicts of guards and canaries."""
