# The services that the applications extend.
services:
  program:
    image: raftmesh-test-corpus
    restart: unless-stopped
    environment:
      MENDED: ${MENDED:-}
  db:
    extends: program
    user: postgres
    command: sh -c 'exec /usr/lib/postgresql/*/bin/postgres -D /etc/postgresql/*/main -c fsync=off'
    stop_signal: SIGINT
