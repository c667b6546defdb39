"""The rollout API, and switching mTLS in steps."""
