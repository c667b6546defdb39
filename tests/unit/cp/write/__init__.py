"""The write path: backpressure, impact and the checks for harmful changes."""
