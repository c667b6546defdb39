"""Loading settings, and the rule that each has an effect."""
