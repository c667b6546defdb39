"""The promises that the control plane causes no outage (docs/design/guarantees.md), each as the error that names it."""

from chaos.guarantees import Violation


class UnreachableIsNotDead(Violation):
    """A live instance was taken from its callers, or one that had left or died went on getting their requests."""


class TenantsAreApart(Violation):
    """A resource of one mesh held up another mesh, the API or its own deletion, or left a Deny without effect."""


class NeverBackwards(Violation):
    """A control plane that had lost changes gave its proxies or zones something older than they had."""


class VersionsAgree(Violation):
    """A replica served from a log that it does not understand, or an upgrade or its way back cost requests."""


class UpgradesFailNoRequest(Violation):
    """Replacing a runner or its Envoy cost a request, left an Envoy behind, or failed without saying why."""


class StepsAreAcknowledged(Violation):
    """A step of a rollout was taken before every live proxy had applied the one before, or waited in silence."""


class ClocksDoNoHarm(Violation):
    """A replica whose clock is off cost a proxy its certificate or its stream, or did not report its clock."""


class BadInstancesAreAvoided(Violation):
    """A caller kept using a bad instance, left a healthy one, or avoided one that `doctor` did not name."""


class CredentialsAreKept(Violation):
    """A fault of a runner's disk, or time that passed, locked a proxy out with no remedy at the control plane."""


class NamingIsUnnoticed(Violation):
    """Naming a running cluster cost a request or a connection, changed who has access, or did not last."""
