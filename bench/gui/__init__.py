"""The benchmark of the web page, and what it shares with the page's tests."""
