x-shop: &shop
  image: raftmesh-test-application
  init: true
  cap_drop: [ALL]
  environment: {API_KEY: not-for-the-overlay}

services:
  web:
    <<: *shop
    command: [web, "http://order_api:8000/"]
    hostname: storefront
    ports: ["127.0.0.1:${WEB_PORT:-8080}:8000"]
    extra_hosts: ["legacy=192.0.2.7"]
    sysctls: {net.core.somaxconn: 512}
    networks: [front]
    depends_on: [api]
  api:
    <<: *shop
    command: [api, db]
    deploy: {replicas: 2}
    networks:
      front: {aliases: [order_api]}
      back: {}
    depends_on:
      migrate: {condition: service_completed_successfully}
  worker:
    <<: *shop
    command: [worker, database]
    links: ["db:database"]
    networks: [back]
  migrate:
    <<: *shop
    command: [migrate, "${COMPOSE_PROJECT_NAME}-postgres"]
    networks: [back]
    depends_on:
      db: {condition: service_healthy}
  db:
    image: raftmesh-test-database
    container_name: ${COMPOSE_PROJECT_NAME}-postgres
    networks: [back]
    volumes: ["orders:/var/lib/postgresql"]
    healthcheck: {test: pg_isready, interval: 5s, retries: 30}

networks:
  front: {}
  back: {internal: true}

volumes:
  orders: {}
