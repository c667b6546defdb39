"""Turn a client's operations into a validated and authorized transaction, and commit it to the Raft log.

Begin with writer.py, which submits and retries, and then planner.py, which builds the transaction.
"""
