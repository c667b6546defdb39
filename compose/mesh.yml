# A complete mesh: three replicas, two observers, and two services behind Envoys with tokens and mTLS.
#
#   compose/wheels.sh                                          # at first, and after changes of the code
#   docker compose -f compose/mesh.yml up --build -d
#   docker compose -f compose/mesh.yml --profile chaos run --rm chaos
#   docker compose -f compose/mesh.yml down --volumes
#
# docs/development/containers.md has examples. The API (HTTPS) is on ports 5682, 15682 and 25682 of this machine, that of
# the observers on 35682 and 45682; to use others, set RAFTMESH_PORT_1 and so on.
# Replicas communicate only over the network `peers`, so that a fault can disconnect them from each
# other, but not from their clients.
#
#   curl http://localhost:10080/        # calls web, which calls backend, both through their Envoys
#
# Observers do not vote; they serve reads and proxies like the other replicas.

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

# A proxy shares the network of its service, as it would share its machine. The addresses of the
# observers come first, so that many proxies cause no load on the voters. Its volume has only its own token
# and the CA's certificate.
x-proxy: &proxy
  <<: *image
  restart: on-failure
  depends_on:
    operator:
      condition: service_completed_successfully
  command:
    - dp
    - run
    - --cp-address=https://cp-4:5678
    - --cp-address=https://cp-5:5678
    - --cp-address=https://cp-1:5678
    - --cp-address=https://cp-2:5678
    - --cp-address=https://cp-3:5678
    - --ca-cert-file=/proxy/ca.pem
    - --dataplane-token-file=/proxy/token
    - --state-dir=/var/lib/raftmesh
    - --concurrency=1

# The operator binds each token to the Dataplane with which its proxy starts.
x-dataplanes:
  - &backend-1 |
    type: Dataplane
    mesh: default
    name: backend-1
    labels: {app: backend, version: v1}
    networking:
      address: ${RAFTMESH_SUBNET:-10.89.7}.211
      inbound:
        - port: 10000
          servicePort: 8080
          serviceAddress: 127.0.0.1
          tags: {kuma.io/service: backend, kuma.io/protocol: http}
  - &backend-2 |
    type: Dataplane
    mesh: default
    name: backend-2
    labels: {app: backend, version: v2}
    networking:
      address: ${RAFTMESH_SUBNET:-10.89.7}.212
      inbound:
        - port: 10000
          servicePort: 8080
          serviceAddress: 127.0.0.1
          tags: {kuma.io/service: backend, kuma.io/protocol: http}
  - &web |
    type: Dataplane
    mesh: default
    name: web
    labels: {app: web}
    networking:
      address: ${RAFTMESH_SUBNET:-10.89.7}.210
      inbound:
        - port: 10000
          servicePort: 8080
          serviceAddress: 127.0.0.1
          tags: {kuma.io/service: web, kuma.io/protocol: http}
      outbound:
        - port: 10001
          backendRef: {kind: MeshService, name: backend, port: 10000}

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
      RAFTMESH_RAFT_PEERS: cp-2=raft-2:5683,cp-3=raft-3:5683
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
      RAFTMESH_RAFT_PEERS: cp-1=raft-1:5683,cp-3=raft-3:5683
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
      RAFTMESH_RAFT_PEERS: cp-1=raft-1:5683,cp-2=raft-2:5683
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
      RAFTMESH_RAFT_PEERS: cp-1=raft-1:5683,cp-2=raft-2:5683,cp-3=raft-3:5683
      RAFTMESH_RAFT_JOIN: "true"
      RAFTMESH_RAFT_ADVERTISE: raft-4:5683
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
      RAFTMESH_RAFT_PEERS: cp-1=raft-1:5683,cp-2=raft-2:5683,cp-3=raft-3:5683
      RAFTMESH_RAFT_JOIN: "true"
      RAFTMESH_RAFT_ADVERTISE: raft-5:5683
    volumes: ["certs:/certs:ro", "data-5:/var/lib/raftmesh"]
    ports: ["${RAFTMESH_PORT_5:-45682}:5682", "127.0.0.1:${RAFTMESH_HTTP_PORT_5:-45681}:5681"]
    networks:
      clients: {}
      peers: {aliases: [raft-5]}

  # Does once what an operator would do: registers the observers, and creates the mesh and a token for each proxy.
  # It shares the network and the data directory of cp-1, where the command line finds the local token.
  operator:
    <<: *image
    user: root
    network_mode: service:cp-1
    environment:
      BACKEND_1: *backend-1
      BACKEND_2: *backend-2
      WEB: *web
    depends_on:
      cp-1:
        condition: service_healthy
    entrypoint: ["/bin/sh", "-ec"]
    command:
      - |
        members=$$(raftmesh cluster members)
        for n in 4 5; do
          echo "$$members" | grep -q "^cp-$$n " || raftmesh cluster add cp-$$n raft-$$n:5683
        done
        raftmesh mesh init --allow-all --wait 1m
        raftmesh mesh tls permissive web   # its clients have no proxy
        equip() {
          echo "$$2" | raftmesh generate dataplane-token -f - --valid-for 24h >/proxies/$$1/token
          cp /certs/ca.pem /proxies/$$1
        }
        umask 077
        equip backend-1 "$$BACKEND_1"
        equip backend-2 "$$BACKEND_2"
        equip web "$$WEB"
        chown -R raftmesh /proxies
    volumes:
      - data-1:/var/lib/raftmesh:ro
      - certs:/certs:ro
      - proxy-backend-1:/proxies/backend-1
      - proxy-backend-2:/proxies/backend-2
      - proxy-web:/proxies/web

  backend-1:
    <<: *image
    entrypoint: ["python", "-m", "raftmesh.demo.service", "--name", "backend", "--version", "v1", "--port", "8080"]
    networks: {clients: {ipv4_address: "${RAFTMESH_SUBNET:-10.89.7}.211"}}
  backend-1-proxy:
    <<: *proxy
    network_mode: service:backend-1
    volumes: ["proxy-backend-1:/proxy:ro"]
    environment:
      RAFTMESH_DATAPLANE_RUNTIME_RESOURCE: *backend-1

  backend-2:
    <<: *image
    entrypoint: ["python", "-m", "raftmesh.demo.service", "--name", "backend", "--version", "v2", "--port", "8080"]
    networks: {clients: {ipv4_address: "${RAFTMESH_SUBNET:-10.89.7}.212"}}
  backend-2-proxy:
    <<: *proxy
    network_mode: service:backend-2
    volumes: ["proxy-backend-2:/proxy:ro"]
    environment:
      RAFTMESH_DATAPLANE_RUNTIME_RESOURCE: *backend-2

  web:
    <<: *image
    entrypoint: ["python", "-m", "raftmesh.demo.service", "--name", "web", "--port", "8080", "--upstream", "http://127.0.0.1:10001"]
    networks: {clients: {ipv4_address: "${RAFTMESH_SUBNET:-10.89.7}.210"}}
    ports: ["${RAFTMESH_PORT_WEB:-10080}:10000"]
  web-proxy:
    <<: *proxy
    network_mode: service:web
    volumes: ["proxy-web:/proxy:ro"]
    environment:
      RAFTMESH_DATAPLANE_RUNTIME_RESOURCE: *web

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

# The addresses are fixed, because each Dataplane contains the address of its proxy.
networks:
  clients:
    ipam: {config: [{subnet: "${RAFTMESH_SUBNET:-10.89.7}.0/24"}]}
  peers: {}

volumes:
  certs: {}
  proxy-backend-1: {}
  proxy-backend-2: {}
  proxy-web: {}
  data-1: {}
  data-2: {}
  data-3: {}
  data-4: {}
  data-5: {}
