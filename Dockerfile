# One image for the control plane, the data-plane runner, and the init container of a pod (docs/start/installation.md).
#
# BASE is any image with Python 3.14 or newer, `venv`, and the certificates of public CAs, with which proxies verify
# an https `jwks.url` and external services. If no image can be pulled, compose/base.sh creates one from Debian's
# packages. If compose/wheels.sh has built the wheels, the build needs nothing else; otherwise it uses a package index.
ARG BASE=python:3.14-slim
FROM ${BASE} AS build
# If this is set, bytecode records the hash of its source instead of a time, and the build is reproducible.
ARG SOURCE_DATE_EPOCH
# Dependencies have their own layer, so that a change of our code does not install them again.
COPY requirements/build.txt requirements/run.txt /build/requirements/
COPY compose/wheels/dependencies /build/dependencies
ARG PIP_NO_CACHE_DIR=1 PIP_NO_DEPS=1 PIP_DISABLE_PIP_VERSION_CHECK=1
RUN python3 -m venv /opt/raftmesh \
 && set -- /build/dependencies/*.whl \
 && if [ -e "$1" ]; then /opt/raftmesh/bin/pip install --no-index "$@"; \
    else /opt/raftmesh/bin/pip install --require-hashes --target /build/tools -r /build/requirements/build.txt \
     && PYTHONPATH=/build/tools /opt/raftmesh/bin/pip install --no-build-isolation --require-hashes \
            -r /build/requirements/run.txt; fi
COPY . /build/source
RUN set -- /build/source/compose/wheels/raftmesh-*.whl \
 && if [ -e "$1" ]; then /opt/raftmesh/bin/pip install --no-index "$1"; \
    else PYTHONPATH=/build/tools /opt/raftmesh/bin/pip install --no-build-isolation /build/source; fi

# Without sources, wheels and build tools.
FROM ${BASE}
ARG SOURCE_DATE_EPOCH
LABEL org.opencontainers.image.title="raftmesh" \
      org.opencontainers.image.description="A service-mesh control plane for Envoy that needs no database" \
      org.opencontainers.image.licenses="Apache-2.0"
# The init container redirects a pod's traffic with iptables. The Compose overlay also needs `ip`.
RUN command -v iptables-restore >/dev/null && command -v ip >/dev/null \
 || { apt-get update && apt-get install -y --no-install-recommends iptables iproute2 && rm -rf /var/lib/apt/lists/*; }
# The official images lack the bytecode of the standard library, so each start of a container would compile it again.
RUN python3 -m compileall -q -x '/(tests?|site-packages)/' "$(python3 -c 'import sysconfig; print(sysconfig.get_path("stdlib"))')"
RUN useradd --system --uid 5678 --home-dir /var/lib/raftmesh --create-home raftmesh \
 && install -d -o raftmesh /certs /tokens
COPY --from=build /opt/raftmesh /opt/raftmesh
ENV PATH=/opt/raftmesh/bin:$PATH
# A number, so that an orchestrator can verify that it is not root.
USER 5678
# Webhooks, discovery for Prometheus, proxies, the API (HTTP and HTTPS), other replicas, zones.
EXPOSE 5443 5676 5678 5681 5682 5683 5685
VOLUME ["/var/lib/raftmesh"]
ENTRYPOINT ["raftmesh"]
CMD ["cp", "run"]
