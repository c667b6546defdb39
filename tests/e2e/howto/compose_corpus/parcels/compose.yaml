# Go and Ruby: nats.go with JetStream, lib/pq, Sinatra and pg, with three replicas that call each other.
x-program: &program
  extends: {file: ../services.yaml, service: program}
  volumes: [".:/app"]
  working_dir: /app

services:
  gateway:
    <<: *program
    command: parcels gateway
    ports: ["127.0.0.1:${WEB_PORT:-8080}:8000"]
  labels:
    <<: *program
    command: puma --quiet --environment production --threads 24 --port 8000 labels.ru
  registry:
    <<: *program
    command: parcels registry
    deploy: {replicas: 3}
  tracker:
    <<: *program
    command: parcels tracker
  nats:
    <<: *program
    command: nats-server --jetstream --store_dir /var/lib/nats
  db:
    extends: {file: ../services.yaml, service: db}
