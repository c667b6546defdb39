"""The watchdog, the quarantine, and the largest resources that a mesh may store."""
