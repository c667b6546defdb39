# No port is declared, except the one that the host calls.
x-shape: &shape
  image: raftmesh-test-shapes
  pull_policy: never
  init: true
  volumes: ["./:/shapes:ro"]
  working_dir: /tmp

services:
  client:
    <<: *shape
    command: [python3, /shapes/server.py]
    environment:
      API_URL: http://api:8000/
      GRPC_URL: http://proxy:4317
      QUORUM_VOTERS: 1@api:9093,2@other:9093
    links: ["primary:cache"]
    networks: [front, back]
  api:
    <<: *shape
    command: [python3, /shapes/server.py]
    deploy: {replicas: 2}
    healthcheck: {test: nc -z localhost 8000, interval: 5s, retries: 30}
    networks:
      front: {aliases: [order_api]}
      back: {}
  proxy:
    <<: *shape
    command: [nginx, -c, /shapes/nginx.conf]
    # nginx resolves its upstreams when it starts.
    depends_on:
      api: {condition: service_started, restart: true}
    hostname: storefront
    ports: ["127.0.0.1:${WEB_PORT}:80"]
    networks: [front]
  primary:
    <<: *shape
    command: [redis-server, --protected-mode, "no", --repl-diskless-sync-delay, "0"]
    networks:
      back: {}
      # Docker would give this address to the first container that asks for none.
      assigned: {ipv4_address: "${STATIC_PREFIX}.2"}
  standby:
    <<: *shape
    command: [redis-server, --protected-mode, "no", --replicaof, primary, "6379"]
    depends_on: [primary]
    networks: [back]
  sentinel:
    <<: *shape
    command: [sh, -c, "echo 'sentinel resolve-hostnames yes' >sentinel.conf && exec redis-server sentinel.conf --sentinel"]
    network_mode: service:client
  # The overlay excludes this one.
  outsider:
    <<: *shape
    command: [python3, /shapes/server.py]
    depends_on:
      primary: {condition: service_started, restart: true}
    networks: [back, assigned]
  tests:
    <<: *shape
    command: [sh, -c, "python3 /shapes/call.py http://api:8000/colour | grep ultra && exit 7"]
    profiles: [tests]
    depends_on:
      api: {condition: service_healthy}
    # Because of this name, its sidecar starts only with it.
    hostname: tester
    networks: [front]
  tool:
    <<: *shape
    profiles: [tools]
    networks: [front]

networks:
  front: {}
  back: {internal: true}
  assigned:
    ipam: {config: [{subnet: "${STATIC_PREFIX}.0/24"}]}
