# The same poll without its weaknesses: docker compose -f compose.yaml -f compose.mended.yaml up --detach
services:
  nginx:
    environment:
      READ_TIMEOUT: 4s
  vote:
    command: /usr/bin/python3 vote.py --mended
  redis:
    command: redis-server --protected-mode no --dir /var/lib/redis --appendonly yes --appendfsync always
