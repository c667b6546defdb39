# Python behind HAProxy, with its default health checks, and NATS with JetStream.
x-program: &program
  extends: {file: ../services.yaml, service: program}
  volumes: [".:/app"]
  working_dir: /app

services:
  proxy:
    <<: *program
    command: haproxy -db -f haproxy.cfg
    stop_signal: SIGUSR1
    ports: ["127.0.0.1:${WEB_PORT:-8080}:80"]
    depends_on: [web]
  web:
    <<: *program
    command: gunicorn --bind :8000 --threads 32 'news:web()'
    depends_on:
      recs: {condition: service_healthy}
  recs:
    <<: *program
    command: gunicorn --bind :8000 --threads 8 news:app
    healthcheck:
      test: [CMD, bash, -c, ": </dev/tcp/127.0.0.1/8000"]
      interval: 2s
  search:
    <<: *program
    command: gunicorn --bind :8000 --threads 8 news:app
  mq:
    <<: *program
    command: nats-server --config nats.conf
