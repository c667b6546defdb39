# Five replicas; the cluster tolerates the failure of two.
#
#   compose/wheels.sh                                          # at first, and after changes of the code
#   docker compose -f compose/cluster-5.yml up --build -d
#   docker compose -f compose/cluster-5.yml --profile chaos run --rm chaos
#   docker compose -f compose/cluster-5.yml down --volumes
#
# docs/development/containers.md has examples. The API (HTTPS) is on ports 5682, 15682, 25682, 35682 and 45682 of this
# machine; to use others, set RAFTMESH_PORT_1 and so on.
# Replicas communicate only over the network `peers`, so that a fault can disconnect them from each
# other, but not from their clients.

# All services use one image. Only `certificates` builds it, because parallel builds of one image name
# fail; the others start after it.
x-image: &image
  image: raftmesh
  depends_on:
    certificates:
      condition: service_completed_successfully

x-replica: &replica
  <<: *image
  restart: on-failure
  stop_grace_period: 20s
  healthcheck:
    test:
      - CMD
      - python3
      - -ISc
      - |
        import socket
        with socket.create_connection(("127.0.0.1", 5681), 2) as api:
            api.sendall(b"GET /ready HTTP/1.0\r\n\r\n")
            raise SystemExit(b" 200 " not in api.recv(64))
    interval: 5s
    timeout: 15s
    retries: 60

x-settings: &settings
  # Docker forwards the host's loopback port to the container's own address.
  RAFTMESH_API_SERVER_HTTP_INTERFACE: 0.0.0.0
  RAFTMESH_RAFT_TLS_DIR: /certs
  RAFTMESH_RAFT_DATA_DIR: /var/lib/raftmesh/log

services:
  certificates:
    image: raftmesh
    build:
      context: ..
      dockerfile: Dockerfile
      args:
        BASE: ${RAFTMESH_BASE:-python:3.14-slim}
    entrypoint: ["/bin/sh", "-ec"]
    command:
      - |
        test -e /certs/ca.pem && exit 0
        raftmesh cert ca --dir /certs
        for node in cp-1 cp-2 cp-3 cp-4 cp-5; do raftmesh cert node $$node --dir /certs --host $$node; done
    volumes: ["certs:/certs"]

  cp-1:
    <<: *replica
    hostname: cp-1
    environment:
      <<: *settings
      RAFTMESH_RAFT_NODE_ID: cp-1
      RAFTMESH_RAFT_PEERS: cp-2=raft-2:5683,cp-3=raft-3:5683,cp-4=raft-4:5683,cp-5=raft-5:5683
    volumes: ["certs:/certs:ro", "data-1:/var/lib/raftmesh"]
    ports: ["${RAFTMESH_PORT_1:-5682}:5682", "127.0.0.1:${RAFTMESH_HTTP_PORT_1:-5681}:5681"]
    networks:
      clients: {}
      peers: {aliases: [raft-1]}

  cp-2:
    <<: *replica
    hostname: cp-2
    environment:
      <<: *settings
      RAFTMESH_RAFT_NODE_ID: cp-2
      RAFTMESH_RAFT_PEERS: cp-1=raft-1:5683,cp-3=raft-3:5683,cp-4=raft-4:5683,cp-5=raft-5:5683
    volumes: ["certs:/certs:ro", "data-2:/var/lib/raftmesh"]
    ports: ["${RAFTMESH_PORT_2:-15682}:5682", "127.0.0.1:${RAFTMESH_HTTP_PORT_2:-15681}:5681"]
    networks:
      clients: {}
      peers: {aliases: [raft-2]}

  cp-3:
    <<: *replica
    hostname: cp-3
    environment:
      <<: *settings
      RAFTMESH_RAFT_NODE_ID: cp-3
      RAFTMESH_RAFT_PEERS: cp-1=raft-1:5683,cp-2=raft-2:5683,cp-4=raft-4:5683,cp-5=raft-5:5683
    volumes: ["certs:/certs:ro", "data-3:/var/lib/raftmesh"]
    ports: ["${RAFTMESH_PORT_3:-25682}:5682", "127.0.0.1:${RAFTMESH_HTTP_PORT_3:-25681}:5681"]
    networks:
      clients: {}
      peers: {aliases: [raft-3]}

  cp-4:
    <<: *replica
    hostname: cp-4
    environment:
      <<: *settings
      RAFTMESH_RAFT_NODE_ID: cp-4
      RAFTMESH_RAFT_PEERS: cp-1=raft-1:5683,cp-2=raft-2:5683,cp-3=raft-3:5683,cp-5=raft-5:5683
    volumes: ["certs:/certs:ro", "data-4:/var/lib/raftmesh"]
    ports: ["${RAFTMESH_PORT_4:-35682}:5682", "127.0.0.1:${RAFTMESH_HTTP_PORT_4:-35681}:5681"]
    networks:
      clients: {}
      peers: {aliases: [raft-4]}

  cp-5:
    <<: *replica
    hostname: cp-5
    environment:
      <<: *settings
      RAFTMESH_RAFT_NODE_ID: cp-5
      RAFTMESH_RAFT_PEERS: cp-1=raft-1:5683,cp-2=raft-2:5683,cp-3=raft-3:5683,cp-4=raft-4:5683
    volumes: ["certs:/certs:ro", "data-5:/var/lib/raftmesh"]
    ports: ["${RAFTMESH_PORT_5:-45682}:5682", "127.0.0.1:${RAFTMESH_HTTP_PORT_5:-45681}:5681"]
    networks:
      clients: {}
      peers: {aliases: [raft-5]}

  # Injects faults into the replicas under load, and reports violations; it needs Docker's socket.
  chaos:
    <<: *image
    profiles: ["chaos"]
    user: root
    entrypoint: ["python", "-m", "chaos.containers", "--inside"]
    command: []
    environment: {SSL_CERT_FILE: /certs/ca.pem}
    working_dir: /source  # the image has only the product
    volumes: ["../chaos:/source/chaos:ro", "/var/run/docker.sock:/var/run/docker.sock", "certs:/certs:ro"]
    networks: [clients]

networks:
  clients: {}
  peers: {}

volumes:
  certs: {}
  data-1: {}
  data-2: {}
  data-3: {}
  data-4: {}
  data-5: {}
