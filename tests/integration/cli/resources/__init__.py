"""The commands that apply, export, lint and roll back resources."""
