ARG BASE
FROM ${BASE}
RUN apt-get update \
 && apt-get install -y --no-install-recommends nginx postgresql python3-psycopg2 python3-redis redis-server \
 && rm -rf /var/lib/apt/lists/*
# The database is only reachable in the project's own network.
RUN cd /etc/postgresql/*/main \
 && printf "listen_addresses = '*'\nssl = off\n" >>postgresql.conf \
 && echo "host all all samenet trust" >>pg_hba.conf
COPY ads.py vote.py nginx.conf nginx.mended.conf /app/
RUN chmod -R a+rX /app
WORKDIR /app
