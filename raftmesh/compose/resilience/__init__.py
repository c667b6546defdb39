"""`raftmesh compose test`: find the weaknesses of a Compose application by injecting faults (ADR 245).

session.py        one whole test, with its progress
runner.py         observes the calls, and runs each scenario: fault, recovery, verification, repair
scenarios.py      the faults for each call and service, and those of the control plane
verification.py   decides whether a scenario has damaged the data
commands.py       runs the user's check and verification
deployment.py     the project's containers; undoes faults, also those of a killed run
injection.py      starts injector.py in a container's network namespace
calls.py          the graph of dependencies; pure
results.py        classifies and judges the results; pure
reports.py        JSON, JUnit and HTML
"""
