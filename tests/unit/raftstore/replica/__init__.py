"""A replica's startup, timers, send queues and offline recovery."""
