"""Which pods rely on the node agent, and what keeps the traffic of a pod from being redirected. Pure.

The injector, the agent, Events and `doctor` share it.
"""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime
from typing import Final

from dp.transparent_proxy.agent_socket import ABSENT
from dp.transparent_proxy.pod_settings import VARIABLE
from kube.api.objects import ApiObject, Event, Fields
from kube.injection.selection import INIT
from kube.pods.objects import SIDECAR

# An agent takes a second or two for a pod, and its upgrade about ten.
PATIENCE_S: Final = 20.0
MESSAGE_CHARS_MAX: Final = 500
_ENFORCE: Final = "pod-security.kubernetes.io/enforce"


class Variable(Fields, frozen=True):
    name: str = ""
    value: str = ""


class InitContainer(Fields, frozen=True):
    name: str = ""
    env: tuple[Variable, ...] = ()


class Spec(Fields, frozen=True):
    init_containers: tuple[InitContainer, ...] = ()
    node_name: str = ""
    host_network: bool = False


class Running(Fields, frozen=True):
    started_at: datetime | None = None


class Terminated(Fields, frozen=True):
    exit_code: int = 0
    message: str = ""


class State(Fields, frozen=True):
    running: Running | None = None
    terminated: Terminated | None = None


class ContainerStatus(Fields, frozen=True, rename={"container_id": "containerID", "last_state": "lastState"}):
    name: str = ""
    container_id: str = ""
    state: State = State()
    last_state: State = State()


class Status(
    Fields,
    frozen=True,
    rename={"pod_ip": "podIP", "host_ip": "hostIP", "init_containers": "initContainerStatuses"},
):
    pod_ip: str = ""
    host_ip: str = ""
    init_containers: tuple[ContainerStatus, ...] = ()


class StartingPod(ApiObject, frozen=True):
    """The fields of a pod that concern its redirection."""

    spec: Spec = Spec()
    status: Status = Status()

    @property
    def agent_settings(self) -> str | None:
        """The settings for the node agent, not yet validated; None unless it is injected, and relies on the agent."""
        containers = {each.name: each for each in self.spec.init_containers}
        if INIT not in containers or SIDECAR not in containers:
            return None
        return {each.name: each.value for each in containers[INIT].env}.get(VARIABLE)

    @property
    def init_status(self) -> ContainerStatus:
        """The status of the injected init container; an empty one if there is none."""
        return next((each for each in self.status.init_containers if each.name == INIT), ContainerStatus())


def waiting_since(pod: StartingPod) -> float | None:
    """Return since when a pod waits for the node agent, in seconds of Unix time; None if it does not."""
    running = pod.init_status.state.running
    if pod.agent_settings is None or running is None or running.started_at is None:
        return None
    return running.started_at.timestamp()


def failure_of(pod: StartingPod) -> Event | None:
    """Return why the init container has failed, unless it runs again or has succeeded since."""
    status = pod.init_status
    ended = status.state.terminated or status.last_state.terminated
    if status.state.running or ended is None or ended.exit_code == 0:
        return None
    # A tenant chooses this text, and an operator's terminal shows it.
    last_line = ended.message.strip().rpartition("\n")[2][:MESSAGE_CHARS_MAX]
    reason = "".join(filter(str.isprintable, last_line)) or f"exit status {ended.exit_code}"
    return Event("RedirectionFailed", f"the pod cannot start, because {INIT} has failed: {reason}")


def why_blocked(pod: StartingPod, now: float) -> Event | None:
    """Return why a pod does not get past its redirection; None if it does, or may yet. now: Unix time."""
    since = waiting_since(pod)
    if since is not None and now - since >= PATIENCE_S:
        return Event("NodeAgentAbsent", f"the pod cannot start on node {pod.spec.node_name}: {ABSENT}")
    return failure_of(pod)


def pod_security_conflict(namespace_labels: Mapping[str, str]) -> str:
    """Return why Pod Security refuses a pod of this namespace that redirects its own traffic; "" if it does not."""
    level = namespace_labels.get(_ENFORCE)
    if level not in ("baseline", "restricted"):
        return ""
    return (
        f"the Pod Security level {level} refuses pods with a sidecar, because {INIT} needs NET_ADMIN; use the node "
        "agent (the chart's value nodeAgent.enabled)"
    )
