"""What the commands that write have in common: preconditions, batches, and the question before a harmful write."""
