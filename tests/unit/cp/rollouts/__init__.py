"""The steps and blockers of CA and mTLS rollouts."""
