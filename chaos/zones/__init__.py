"""Simulate the links between a global control plane and its zones, with faults and in virtual time.

The links, views and state machines are the real ones. Each cluster has three replicas that share one log: that
replicas agree on their log is what chaos/sim checks. Here the log shows its users the worst that it may do: answers
that are lost before or after a write, writes that arrive after their replica has died, no leader for a while.

    python -m chaos.simulate zones --seeds 50          random schedules
    python -m chaos.simulate zones --seed 7            one of them
    python -m chaos.simulate zones --build NAME        with a broken build (chaos/zones/broken_links.py)
"""
