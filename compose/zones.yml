# Two zones under a global control plane: three replicas of Global, and in each zone a control plane, a zone
# ingress and a service behind its Envoy. `web` in zone-1 calls `backend` in zone-2.
#
#   compose/wheels.sh                                          # at first, and after changes of the code
#   docker compose -f compose/zones.yml up --build -d
#   curl http://localhost:10080/                               # a request from zone-1 to zone-2 and back
#   docker compose -f compose/zones.yml exec global-1 raftmesh zone status
#   docker compose -f compose/zones.yml --profile faults run --rm faults
#   docker compose -f compose/zones.yml down --volumes
#
# Each zone has a network of its own. Only control planes, ingresses and the caller `web` are in the network `between`,
# so that a fault can cut a zone off from Global, or the zones from each other.
#
# For zones of your own, follow docs/howto/federation.md.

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

x-global: &global
  # Docker forwards the host's loopback port to the container's own address.
  RAFTMESH_API_SERVER_HTTP_INTERFACE: 0.0.0.0
  RAFTMESH_MODE: global
  RAFTMESH_RAFT_TLS_DIR: /certs
  RAFTMESH_RAFT_DATA_DIR: /var/lib/raftmesh/log
  RAFTMESH_DEFAULTS_SKIP_MESH_CREATION: "true"

x-zone: &zone
  RAFTMESH_RAFT_DATA_DIR: /var/lib/raftmesh/log
  RAFTMESH_MULTIZONE_ZONE_GLOBAL_ADDRESS: grpcs://global-1:5685,grpcs://global-2:5685,grpcs://global-3:5685
  RAFTMESH_MULTIZONE_ZONE_KDS_ROOT_CA_FILE: /certs/global-ca.pem
  RAFTMESH_MULTIZONE_ZONE_KDS_AUTH_TOKEN_PATH: /tokens/zone
  RAFTMESH_RAFT_TLS_DIR: /certs

# The volume of a proxy has only its own token, and the certificate of its zone's CA.
x-credentials: &credentials
  RAFTMESH_CONTROL_PLANE_CA_CERT_FILE: /proxy/ca.pem
  RAFTMESH_DATAPLANE_RUNTIME_TOKEN_PATH: /proxy/token
  STATE_DIRECTORY: /var/lib/raftmesh

x-proxy: &proxy
  <<: *image
  restart: on-failure
  depends_on:
    operator:
      condition: service_completed_successfully

# The operator binds each token to the Dataplane with which its proxy starts.
x-dataplanes:
  - &web |
    type: Dataplane
    mesh: default
    name: web
    labels: {app: web}
    networking:
      address: ${RAFTMESH_SUBNET:-10.89.7}.72
      inbound:
        - port: 10000
          servicePort: 8080
          serviceAddress: 127.0.0.1
          tags: {kuma.io/service: web, kuma.io/protocol: http}
      outbound:
        - port: 10001
          backendRef:
            kind: MeshService
            labels: {kuma.io/display-name: backend, kuma.io/zone: zone-2}
            port: 10000
  - &backend |
    type: Dataplane
    mesh: default
    name: backend
    labels: {app: backend}
    networking:
      address: ${RAFTMESH_SUBNET:-10.89.7}.136
      inbound:
        - port: 10000
          servicePort: 8080
          serviceAddress: 127.0.0.1
          tags: {kuma.io/service: backend, kuma.io/protocol: http}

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
        test -e /certs/zone-2/global-ca.pem && exit 0
        raftmesh cert ca --dir /certs/global
        for node in global-1 global-2 global-3; do raftmesh cert node $$node --dir /certs/global --host $$node; done
        for zone in zone-1 zone-2; do
          raftmesh cert ca --dir /certs/$$zone
          raftmesh cert node $$zone --dir /certs/$$zone --host $$zone
          cp /certs/global/ca.pem /certs/$$zone/global-ca.pem
        done
        chown -R raftmesh /certs
    user: root
    volumes: ["certs-global:/certs/global", "certs-zone-1:/certs/zone-1", "certs-zone-2:/certs/zone-2"]

  # --- Global ---

  global-1:
    <<: *replica
    hostname: global-1
    environment:
      <<: *global
      RAFTMESH_RAFT_NODE_ID: global-1
      RAFTMESH_RAFT_PEERS: global-2=global-2:5683,global-3=global-3:5683
    volumes: ["certs-global:/certs:ro", "global-1:/var/lib/raftmesh"]
    ports: ["${RAFTMESH_PORT_1:-5682}:5682", "127.0.0.1:${RAFTMESH_HTTP_PORT_1:-5681}:5681"]
    networks: [between]

  global-2:
    <<: *replica
    hostname: global-2
    environment:
      <<: *global
      RAFTMESH_RAFT_NODE_ID: global-2
      RAFTMESH_RAFT_PEERS: global-1=global-1:5683,global-3=global-3:5683
    volumes: ["certs-global:/certs:ro", "global-2:/var/lib/raftmesh"]
    ports: ["${RAFTMESH_PORT_2:-15682}:5682", "127.0.0.1:${RAFTMESH_HTTP_PORT_2:-15681}:5681"]
    networks: [between]

  global-3:
    <<: *replica
    hostname: global-3
    environment:
      <<: *global
      RAFTMESH_RAFT_NODE_ID: global-3
      RAFTMESH_RAFT_PEERS: global-1=global-1:5683,global-2=global-2:5683
    volumes: ["certs-global:/certs:ro", "global-3:/var/lib/raftmesh"]
    ports: ["${RAFTMESH_PORT_3:-25682}:5682", "127.0.0.1:${RAFTMESH_HTTP_PORT_3:-25681}:5681"]
    networks: [between]

  # Does once what an operator would do: creates the mesh, and tokens for the zones and all proxies. It shares the
  # network and the data directory of global-1, where the command line finds the local token.
  operator:
    <<: *image
    user: root
    network_mode: service:global-1
    environment:
      WEB: *web
      BACKEND: *backend
    depends_on:
      global-1:
        condition: service_healthy
    entrypoint: ["/bin/sh", "-ec"]
    command:
      - |
        # Global may still elect a leader.
        again() { for _ in $$(seq 30); do "$$@" && return; sleep 2; done; return 1; }
        again raftmesh mesh init
        cat >/tmp/mesh.yaml <<END
        # Without it, proxies do not notice a network that drops packets, and each request waits for its timeout.
        type: MeshHealthCheck
        mesh: default
        name: backend
        spec:
          targetRef: {kind: Mesh}
          to:
            - targetRef: {kind: MeshService, labels: {kuma.io/display-name: backend}}
              default:
                interval: 1s
                noTrafficInterval: 1s
                timeout: 2s
                unhealthyThreshold: 2
                failTrafficOnPanic: true
                http: {path: /}
        END
        again raftmesh apply -f /tmp/mesh.yaml
        umask 077
        for n in 1 2; do
          again raftmesh zone token zone-$$n >/out/zone-$$n/zone
          again raftmesh generate zone-token --zone zone-$$n --scope ingress --valid-for 24h >/out/ingress-$$n/token
          cp /certs/zone-$$n/ca.pem /out/ingress-$$n
        done
        equip() {
          echo "$$3" >/tmp/dataplane.yaml
          again raftmesh generate dataplane-token -f /tmp/dataplane.yaml --valid-for 24h >/out/$$1/token
          cp /certs/$$2/ca.pem /out/$$1
        }
        equip web zone-1 "$$WEB"
        equip backend zone-2 "$$BACKEND"
        chown -R raftmesh /out
        # A zone reports its CA once it has connected with its token.
        is_trusted() {
          raftmesh mesh trust-zones --yes && raftmesh get meshtrust main-of-$$1
        }
        for zone in zone-1 zone-2; do again is_trusted $$zone; done
        again raftmesh mesh allow web@zone-1
    volumes:
      - global-1:/var/lib/raftmesh:ro
      - certs-zone-1:/certs/zone-1:ro
      - token-zone-1:/out/zone-1
      - certs-zone-2:/certs/zone-2:ro
      - token-zone-2:/out/zone-2
      - proxy-ingress-1:/out/ingress-1
      - proxy-web:/out/web
      - proxy-ingress-2:/out/ingress-2
      - proxy-backend:/out/backend

  # --- zone-1 ---

  zone-1:
    <<: *replica
    hostname: zone-1
    environment:
      <<: *zone
      RAFTMESH_RAFT_NODE_ID: zone-1
      RAFTMESH_MULTIZONE_ZONE_NAME: zone-1
    volumes: ["certs-zone-1:/certs:ro", "token-zone-1:/tokens:ro", "zone-1:/var/lib/raftmesh"]
    networks: [inside-1, between]

  ingress-1:
    <<: *proxy
    command: [dp, run, --proxy-type=ingress, "--cp-address=https://zone-1:5678", --concurrency=1]
    networks:
      inside-1: {}
      between: {ipv4_address: "${RAFTMESH_SUBNET:-10.89.7}.41"}
    volumes: ["proxy-ingress-1:/proxy:ro"]
    environment:
      <<: *credentials
      RAFTMESH_DATAPLANE_RUNTIME_RESOURCE: |
        type: ZoneIngress
        name: ingress-1
        networking:
          address: ${RAFTMESH_SUBNET:-10.89.7}.41
          port: 10001
          advertisedAddress: ${RAFTMESH_SUBNET:-10.89.7}.41
          advertisedPort: 10001

  web:
    <<: *image
    # It listens on all addresses, since its proxy accepts only proxies of the mesh.
    entrypoint: ["python", "-m", "raftmesh.demo.service", "--name", "web", "--host", "0.0.0.0", "--port", "8080", "--upstream", "http://127.0.0.1:10001"]
    networks:
      inside-1: {ipv4_address: "${RAFTMESH_SUBNET:-10.89.7}.72"}
      between: {}
    ports: ["${RAFTMESH_PORT_WEB:-10080}:8080"]
  web-proxy:
    <<: *proxy
    network_mode: service:web
    command: [dp, run, "--cp-address=https://zone-1:5678", --concurrency=1]
    volumes: ["proxy-web:/proxy:ro"]
    environment:
      <<: *credentials
      RAFTMESH_DATAPLANE_RUNTIME_RESOURCE: *web

  # --- zone-2 ---

  zone-2:
    <<: *replica
    hostname: zone-2
    environment:
      <<: *zone
      RAFTMESH_RAFT_NODE_ID: zone-2
      RAFTMESH_MULTIZONE_ZONE_NAME: zone-2
    volumes: ["certs-zone-2:/certs:ro", "token-zone-2:/tokens:ro", "zone-2:/var/lib/raftmesh"]
    networks: [inside-2, between]

  ingress-2:
    <<: *proxy
    command: [dp, run, --proxy-type=ingress, "--cp-address=https://zone-2:5678", --concurrency=1]
    networks:
      inside-2: {}
      between: {ipv4_address: "${RAFTMESH_SUBNET:-10.89.7}.42"}
    volumes: ["proxy-ingress-2:/proxy:ro"]
    environment:
      <<: *credentials
      RAFTMESH_DATAPLANE_RUNTIME_RESOURCE: |
        type: ZoneIngress
        name: ingress-2
        networking:
          address: ${RAFTMESH_SUBNET:-10.89.7}.42
          port: 10001
          advertisedAddress: ${RAFTMESH_SUBNET:-10.89.7}.42
          advertisedPort: 10001

  backend:
    <<: *image
    entrypoint: ["python", "-m", "raftmesh.demo.service", "--name", "backend", "--version", "zone-2", "--port", "8080"]
    networks: {inside-2: {ipv4_address: "${RAFTMESH_SUBNET:-10.89.7}.136"}}
  backend-proxy:
    <<: *proxy
    network_mode: service:backend
    command: [dp, run, "--cp-address=https://zone-2:5678", --concurrency=1]
    volumes: ["proxy-backend:/proxy:ro"]
    environment:
      <<: *credentials
      RAFTMESH_DATAPLANE_RUNTIME_RESOURCE: *backend

  # Cuts clusters off and stops them while `web` sends requests, and reports what failed; it needs Docker's socket.
  faults:
    <<: *image
    profiles: ["faults"]
    user: root
    entrypoint: ["python", "-m", "chaos.containers.zones"]
    command: []
    working_dir: /source  # the image has only the product
    volumes: ["../chaos:/source/chaos:ro", "/var/run/docker.sock:/var/run/docker.sock"]
    networks: [inside-1, between]

# The addresses are fixed, because the documents of the proxies contain them.
networks:
  between:
    ipam: {config: [{subnet: "${RAFTMESH_SUBNET:-10.89.7}.0/26"}]}
  inside-1:
    ipam: {config: [{subnet: "${RAFTMESH_SUBNET:-10.89.7}.64/26"}]}
  inside-2:
    ipam: {config: [{subnet: "${RAFTMESH_SUBNET:-10.89.7}.128/26"}]}

volumes:
  certs-global: {}
  certs-zone-1: {}
  certs-zone-2: {}
  token-zone-1: {}
  token-zone-2: {}
  proxy-ingress-1: {}
  proxy-web: {}
  proxy-ingress-2: {}
  proxy-backend: {}
  global-1: {}
  global-2: {}
  global-3: {}
  zone-1: {}
  zone-2: {}
