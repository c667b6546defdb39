# The planted weaknesses of each application, by the ID of the finding or note that names them rightly.
# With its mended.env, an application has none. Never change an entry to match a result.
shop:
  interrupted-write:web: An order and its payment are written without a transaction.
  multiplied-latency:web:prices: Each of six items is priced by a call of its own.
  lost-data:queue: Redis has no append-only file.
  missing-timeout:worker:mailer: requests has no timeout by default.
  unhandled-failure:worker:mailer: The status of the response is ignored.
  no-restart-policy:worker: It has no restart policy.
  ungraceful-shutdown:web: A shell keeps the stop signal from gunicorn.
tickets:
  crash:api:db: Nothing listens for the errors of node-postgres's pool.
  missing-timeout:api:db: Queries have no timeout.
  missing-failover:api: nginx does not try the other replica.
  unsafe-retry:api:payments: A charge is retried without an idempotency key.
  required-dependency:reviews: The page fails without its reviews.
  retry-storm:api:reviews: A failed call is repeated for a second without a pause.
  failed-restart:payments: After a kill, a stale lock file makes it refuse all work.
  stale-address:nginx:api: nginx looks up the names of an upstream only at its start.
parcels:
  no-recovery:tracker:nats: The NATS client does not reconnect.
  no-recovery:labels:db: Each failed query leaks a connection from a pool of five.
  interrupted-write:tracker: A message is acknowledged before its work is done.
  missing-timeout:gateway:labels: Go's default HTTP client has no timeout.
  ungraceful-shutdown:gateway: The stop signal ends it at once.
  split-brain:registry: A replica acknowledges writes that its peers did not get.
news:
  required-dependency:recs: Pages do without it, but the health check that HAProxy probes needs it.
  start-dependency:web:recs: web fetches its default recommendations at its start, and exits if that fails.
  stale-address:proxy:web: HAProxy has no resolvers.
  unhandled-failure:web:search: An article that cannot be indexed is only logged.
  interrupted-write:web: An article is stored before it is indexed.
  missing-acknowledgement:web:mq: An event is published without waiting for JetStream's acknowledgement.
