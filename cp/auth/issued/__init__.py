"""Keep a record of each issued token, and decide on its limits, its renewals and the record's removal (ADR 164)."""
