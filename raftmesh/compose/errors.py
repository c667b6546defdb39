"""The error of the Compose commands."""


class ComposeError(Exception):
    """An application cannot be meshed or tested. The message names the reason and a remedy."""
