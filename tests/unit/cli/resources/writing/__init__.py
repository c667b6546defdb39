"""The batches, preconditions and safeguards of commands that write."""
