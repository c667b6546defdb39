# Python: Flask, psycopg2, redis-py and requests, with a queue in Redis.
x-program: &program
  extends: {file: ../services.yaml, service: program}
  volumes: [".:/app"]
  working_dir: /app

services:
  web:
    <<: *program
    command: sh -c '${EXEC:-} gunicorn --bind :8000 --threads 32 shop:app; exit'
    ports: ["127.0.0.1:${WEB_PORT:-8080}:8000"]
  prices:
    <<: *program
    command: gunicorn --bind :8000 --threads 8 shop:app
  mailer:
    <<: *program
    command: gunicorn --bind :8000 --threads 8 shop:app
  worker:
    <<: *program
    # Debian's Python has the libraries; the image's `python3` is another one.
    command: /usr/bin/python3 -u shop.py
    restart: ${WORKER_RESTART:-no}
  queue:
    <<: *program
    command: redis-server --protected-mode no --dir /var/lib/redis --appendonly ${APPEND_ONLY:-no}
  db:
    extends: {file: ../services.yaml, service: db}
