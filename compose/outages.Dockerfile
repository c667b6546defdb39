# The image of ../Dockerfile, with the tools that create and cut networks.
FROM raftmesh
USER root
RUN command -v ip && command -v iptables \
 || { apt-get update && apt-get install -y --no-install-recommends iproute2 iptables; }
# A user namespace may only mount /proc and /sys if they are mounted somewhere without the parts that Docker hides.
ENTRYPOINT ["unshare", "--mount-proc", "sh", "-c", "mount -t sysfs sysfs /mnt && PYTHONPATH=/source:$(echo /source/.venv/lib/*/site-packages) exec python -m pytest -vv tests/faults/test_outages.py \"$@\"", "-"]
