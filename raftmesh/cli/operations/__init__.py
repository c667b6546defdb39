"""Implement the operators' commands, such as `cluster`, `backup`, `cert`, `generate`, `encryption` and `guard`."""
