"""From the state in the log and the counts of proxies to one list of problems, each with its cause (ADR 96)."""
