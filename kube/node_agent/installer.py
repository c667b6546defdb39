"""Installs the rules of one pod, in a child process that has entered the pod's network namespace.

A process, unlike a thread, sees that namespace in /proc/net, and can be killed together with its iptables.
"""

import asyncio
import contextlib
import os
import signal
import sys
from typing import Final

import msgspec

from dp.errors import RunnerError
from dp.transparent_proxy.agent_socket import Outcome
from dp.transparent_proxy.installation import install_for_pod
from dp.transparent_proxy.pod_settings import read_pod_settings

TIMEOUT_S: Final = 60.0
ERROR_CHARS_MAX: Final = 1_000


async def install_in(namespace: int, settings: str) -> Outcome:
    """Validate a pod's redirection settings, and install its iptables rules from a child process.

    The child enters the network namespace of the given file descriptor. Its errors are returned in the outcome.
    """
    child = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "kube.node_agent.installer", str(namespace)),
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        pass_fds=(namespace,),
        process_group=0,
    )
    try:
        async with asyncio.timeout(TIMEOUT_S):
            output, _ = await child.communicate(settings.encode())
    except TimeoutError:
        return Outcome(error=f"iptables did not finish within {TIMEOUT_S:g} s; check the load of the node")
    finally:
        if child.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(child.pid, signal.SIGKILL)
            await child.wait()
            await asyncio.to_thread(_reap_group, child.pid)
    if child.returncode:
        return Outcome(error=f"its installer exited with status {child.returncode}; read the agent's log")
    return msgspec.json.decode(output, type=Outcome)


def _reap_group(group: int) -> None:
    """Reap the processes in a killed iptables installer's process group. As PID 1, the agent inherits them."""
    with contextlib.suppress(ChildProcessError):
        while True:
            os.waitpid(-group, 0)


def _install(namespace: int, text: str) -> Outcome:
    os.setns(namespace, os.CLONE_NEWNET)
    try:
        return Outcome(install_for_pod(read_pod_settings(text)))
    except RunnerError as error:
        # The pod's Event shows one line, and iptables does not give the reason in its last.
        line = " ".join(str(error).split())
        return Outcome(error=line[:ERROR_CHARS_MAX])


if __name__ == "__main__":
    sys.stdout.buffer.write(msgspec.json.encode(_install(int(sys.argv[1]), sys.stdin.buffer.read().decode())))
