"""Implement the commands that observe a mesh: `status`, `inspect`, `explain`, `top`, `tap` and `suggest`."""
