"""What every part of a worker builds on: settings, the live view, controllers, background tasks and metrics."""
