"""The effect of policies on requests through real Envoys."""
