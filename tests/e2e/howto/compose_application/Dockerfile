ARG BASE
FROM ${BASE} AS application
RUN apt-get update && apt-get install -y --no-install-recommends postgresql python3-psycopg2
COPY shop.py /
USER 5678
ENTRYPOINT ["/usr/bin/python3", "-u", "/shop.py"]

FROM application AS database
USER postgres
# Without TLS of its own, so that only the mesh can hide the queries.
RUN cd /etc/postgresql/*/main && printf "listen_addresses = '*'\nssl = off\n" >>postgresql.conf \
 && echo "host all all all trust" >>pg_hba.conf
EXPOSE 5432
STOPSIGNAL SIGINT
ENTRYPOINT ["sh", "-c", "exec /usr/lib/postgresql/*/bin/postgres -D /etc/postgresql/*/main"]
