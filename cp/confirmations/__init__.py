"""Lists the changes that wait for an operator, and confirms them (ADR 179)."""
