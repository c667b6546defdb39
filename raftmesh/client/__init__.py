"""The Python client of the API, on which the command line is built. `import raftmesh` exports its public names.

Each module uses only those below it:

    client      resources, transactions, plans, history and watches, as typed values
    watch       a stream that resumes after a broken connection
    session     any request: credentials, failover between replicas, read-your-writes
    transport   one HTTP request
    contexts, models, errors
"""
