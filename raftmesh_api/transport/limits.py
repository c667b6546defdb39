"""The limits of the API that clients have to know. The server's other limits are in cp/limits.py."""

# The largest transaction that the store accepts.
TRANSACTION_BYTES_MAX = 8 << 20
TRANSACTION_DOCUMENTS_MAX = 1_000  # each may add preconditions, of which the store allows 2,000

# Both are the same as in Kuma.
PAGE_SIZE_DEFAULT = 100
PAGE_SIZE_MAX = 1_000

REASON_BYTES_MAX = 512
TOKEN_CHARS_MAX = 16_384

# An idle watch sends a bookmark at this interval, so that the client can detect a frozen replica.
WATCH_BOOKMARK_S = 10.0
