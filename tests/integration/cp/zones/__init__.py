"""Both ends of a zone link: enrollment, credentials, restores and hostile peers."""
