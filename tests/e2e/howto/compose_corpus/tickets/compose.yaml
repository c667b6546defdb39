# JavaScript: Express, node-postgres and fetch, with two replicas behind nginx.
x-program: &program
  extends: {file: ../services.yaml, service: program}
  volumes: [".:/app"]
  working_dir: /app

services:
  nginx:
    <<: *program
    command: nginx -c /app/${NGINX_CONF:-nginx.conf}
    stop_signal: SIGQUIT
    ports: ["127.0.0.1:${WEB_PORT:-8080}:80"]
    depends_on: [api]
  api:
    <<: *program
    command: node tickets.js api
    deploy: {replicas: 2}
  payments:
    <<: *program
    command: node tickets.js payments
  reviews:
    <<: *program
    command: node tickets.js reviews
  db:
    extends: {file: ../services.yaml, service: db}
