# The scenarios of docs/development/faults.md#outages: real replicas and Envoys under traffic, while the control plane is in trouble.
#
#   compose/wheels.sh && docker build --tag raftmesh .         # at first, and after changes of the code
#   .venv/bin/python -c "from chaos.harness import kit; kit.prepare()"  # for the scenarios with a wrong clock or an upgrade
#   docker compose -f compose/outages.yml run --rm outages [-k NAME]
#
# A scenario creates its machines as network namespaces inside the container, which therefore may create
# namespaces and mount file systems. It has no connection to any other network.
services:
  outages:
    image: raftmesh-outages
    build:
      context: .
      dockerfile: outages.Dockerfile
    cap_add: [SYS_ADMIN]
    security_opt: ["apparmor=unconfined"]
    network_mode: none
    # pytest comes from the checkout's virtual environment, which has the same version of Python as the image.
    working_dir: /source
    volumes: ["..:/source:ro"]
