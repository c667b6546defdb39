"""Commands that read and write resources: apply, get, plan, history, watch and more."""
