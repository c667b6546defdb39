"""`raftmesh compose test`: find the weaknesses of a Compose application by injecting faults.

session.py        one whole test, with its progress
settings.py       the user's choices, and the time limits that follow from the check's duration
testbed.py        measures the check and the calls without faults
scenarios.py      the faults for each call and service, and those of the control plane
runner.py         runs each scenario: fault, recovery, verification, repair
experiment.py     injects one fault under load, until its symptoms are known
restarts.py       the same for a start at another address, or without a callee
load.py           runs staggered checks
recovery.py       waits until the application works again
verification.py   decides whether a scenario has damaged the data
commands.py       runs the user's check and verification
deployment.py     the project's containers, with their hooks.py and ports.py; undoes faults, also of a killed run
injection.py      starts injector.py, with connections.py and replies.py, in the containers' network namespaces

The analysis is pure:

calls.py          the graph of dependencies
decisions.py      whom a fault hits, how long it lasts, and whether traffic has met it
symptoms.py       the signs of weaknesses in the waits of connections
estimate.py       the time that is left
logs.py           the lines of a log that are evidence
results.py        the records of a test
findings.py       one finding for each cause, with the texts of weaknesses.py
verdict.py        the statuses, the last line and the exit status
reports.py        JSON, JUnit and HTML

A test observes the calls without faults, and plans the scenarios of each call and service. For each one, it injects
the fault under load, waits for the recovery, and verifies the data. These rules decide its judgment:

- A fault that no traffic has met is not tested, and never passes.
- A hang delivers the requests, and withholds the responses. Dropping them would hide a write that a retry doubles.
- A finding that rests on one scenario must recur in one of two repetitions, if a stall of the machine could explain
  it. A crash is never withdrawn, and neither is damage that no other finding explains.
- The control plane is only blamed if as many checks succeed without a fault, and the scenario then fails again.
- A finding is accepted if any accepted scenario lists it, because chance decides which others show it, too.
- A volume is never restored, because that would overwrite the user's data.
"""
