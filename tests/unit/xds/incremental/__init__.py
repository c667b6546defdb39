"""The correctness, cost and fairness of incremental derivation."""
