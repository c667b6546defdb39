# The image of ../Dockerfile, with the tools that create and cut networks.
FROM raftmesh
USER root
RUN command -v ip && command -v iptables \
 || { apt-get update && apt-get install -y --no-install-recommends iproute2 iptables; }
ENTRYPOINT ["python", "-m", "chaos.outages"]
