"""The API's part in the records of issued tokens: writing and listing them (ADR 164)."""
