"""The controller runtime: work queues, retries and leadership."""
