"""The rule that every accepted resource field has an effect."""
