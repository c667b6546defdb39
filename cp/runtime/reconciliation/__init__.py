"""What controllers share: work queues, back-off, and the loop that reconciles."""
