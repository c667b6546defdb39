"""From the reports of one worker's proxies to its counts."""
