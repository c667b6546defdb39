# A small poll with nine planted weaknesses, which `raftmesh compose test` finds (docs/start/compose-test.md).
# compose.mended.yaml mends them.
x-service: &service
  build:
    context: .
    network: host
    args:
      BASE: ${RAFTMESH_BASE:-debian:bookworm-slim}
  # Weakness 6, no graceful shutdown: nginx needs SIGQUIT for that, and closes its connections at this signal.
  stop_signal: SIGINT
  # Weakness 7: there is no restart policy.

services:
  nginx:
    <<: *service
    command: nginx -c /app/nginx.conf
    ports: ["127.0.0.1:${WEB_PORT:-8080}:80"]
    depends_on: [vote]
  vote:
    <<: *service
    user: nobody
    command: /usr/bin/python3 vote.py
    deploy:
      replicas: 2
    depends_on: [ads, db, redis]
  ads:
    <<: *service
    user: nobody
    command: /usr/bin/python3 ads.py
  redis:
    <<: *service
    user: redis
    # Weakness 3, a lost acknowledged write: by default, Redis saves only now and then.
    command: redis-server --protected-mode no --dir /var/lib/redis
    volumes: ["votes:/var/lib/redis"]
  db:
    <<: *service
    user: postgres
    command: sh -c 'exec /usr/lib/postgresql/*/bin/postgres -D /etc/postgresql/*/main'

volumes:
  votes:
