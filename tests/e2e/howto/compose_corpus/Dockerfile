# One image with the servers, runtimes and client libraries of all applications.
ARG BASE
FROM ${BASE} AS runtimes
RUN apt-get update \
 && apt-get install -y --no-install-recommends haproxy nats-server nginx postgresql redis-server \
    python3-flask python3-psycopg2 python3-redis python3-requests gunicorn \
    nodejs node-express node-pg node-redis \
    ruby ruby-pg ruby-redis ruby-sinatra puma \
    golang-go golang-github-nats-io-go-nats-dev golang-github-lib-pq-dev \
 && rm -rf /var/lib/apt/lists/*
# The database is only reachable in the project's own network.
RUN cd /etc/postgresql/*/main \
 && printf "listen_addresses = '*'\nssl = off\n" >>postgresql.conf \
 && echo "host all all samenet trust" >>pg_hba.conf
ENV NODE_PATH=/usr/share/nodejs

FROM runtimes
COPY parcels/parcels.go /src/
RUN cd /src && GO111MODULE=off GOPATH=/usr/share/gocode CGO_ENABLED=0 go build -o /usr/local/bin/parcels
