"""Attack real replicas with hostile peers, and check the security guarantees.

    python -m chaos.hostile                             all attacks
    python -m chaos.hostile proxy --seed 7 --effort 10  one, with other and ten times as many random examples
    python -m chaos.hostile proxy --build NAME          against a broken build

The exit status is 1 after a violation, and 2 if this machine cannot create a network namespace.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Sequence

from chaos.hostile.broken_builds import BROKEN
from chaos.hostile.trial import ATTACKS, outcomes, unsupported


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="python -m chaos.hostile")
    parser.add_argument("attacks", nargs="*", help=f"default: all, which are {', '.join(ATTACKS)}")
    parser.add_argument("--build", default="", choices=[build.name for build in BROKEN], metavar="NAME")
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--effort", type=int, default=1, help="multiplies the number of random examples")
    options = parser.parse_args(arguments)
    if unknown := set(options.attacks) - ATTACKS.keys():
        parser.error(f"unknown attack {min(unknown)!r}; use one of {', '.join(ATTACKS)}")
    if reason := unsupported():
        print(f"cannot create a network namespace: {reason}", file=sys.stderr)
        return 2
    names, failed = options.attacks or list(ATTACKS), False
    trials = [(name, options.build) for name in names]
    for name, outcome in zip(names, outcomes(trials, options.seed, options.effort), strict=True):
        print(f"{name}: {outcome.report}", flush=True)
        failed |= bool(outcome.violated) or not outcome.is_complete
    return int(failed)


if __name__ == "__main__":
    sys.exit(main())
