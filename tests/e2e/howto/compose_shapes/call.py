"""Prints a line for each URL: the body, the status of an error, or how the connection failed."""

import sys
from urllib.error import HTTPError
from urllib.request import urlopen

for url in sys.argv[1:]:
    try:
        print(urlopen(url, timeout=20).read().decode())
    except HTTPError as error:
        print(error.code)
    except OSError as error:
        reason = getattr(error, "reason", error)
        if isinstance(reason, ConnectionRefusedError):
            print("refused")
        else:
            print("closed" if isinstance(reason, ConnectionError) else reason)
