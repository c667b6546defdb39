"""`raftmesh tap`: the requests of a service's proxies, live (ADR 104).

reader --GET /meshes/MESH/tap--> any worker (session.py) --a Poll, twice a second--> all workers (taps.py)
worker --RTDS: log this share of requests--> Envoy --OTLP logs--> any worker (streams.py), until the next Poll
"""
