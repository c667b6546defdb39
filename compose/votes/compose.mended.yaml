# The same poll without its weaknesses: docker compose -f compose.yaml -f compose.mended.yaml up --detach
services:
  nginx:
    restart: unless-stopped
    stop_signal: SIGQUIT
    command: nginx -c /app/nginx.mended.conf
  vote:
    restart: unless-stopped
    command: /usr/bin/python3 vote.py --mended
  ads:
    restart: unless-stopped
  db:
    restart: unless-stopped
  redis:
    restart: unless-stopped
    command: redis-server --protected-mode no --dir /var/lib/redis --appendonly yes --appendfsync always
