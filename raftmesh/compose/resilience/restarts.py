"""The experiments that restart services while no check runs: at another address, or without a callee.

Docker gives a starting container the lowest free address, so idle containers, the *placeholders*, occupy those that a
service must not get or lose. A moved service returns afterwards, or the next container that restarts would fill the
gap. A stale address is judged by the caller's attempts to connect, so it is also found for a call that the check does
not need.

A start without a callee really stops that callee. A network fault would be cheaper, but a stopped service also has no
name, and that makes programs such as nginx exit. An exit with a restart policy passes, unless the callee is optional.
"""

import contextlib
import time
from collections.abc import Sequence

from raftmesh.compose.errors import ComposeError
from raftmesh.compose.resilience import decisions
from raftmesh.compose.resilience.calls import count_packets
from raftmesh.compose.resilience.decisions import Samples
from raftmesh.compose.resilience.deployment import Container, all_of
from raftmesh.compose.resilience.experiment import Experiment
from raftmesh.compose.resilience.injector import Fault
from raftmesh.compose.resilience.recovery import Watch
from raftmesh.compose.resilience.results import Run

# While a service starts, the waves of checks are this short, because only the last one counts.
_BRIEF_WAVE_S = 0.5
# The grace period for a service that would only be killed at the end of its own.
_SHORT_GRACE_S = 1


class RestartExperiment(Experiment):
    """One attempt at `move` or `start-without`."""

    async def _disturb(self) -> None:
        if self._target.starter:
            await self._start_without_callee()
        else:
            await self._move()

    async def _shut_down(self, instances: Sequence[Container]) -> None:
        """Stop all replicas of a service gracefully."""
        if decisions.ignores_stop_signal(instances[0].service, self._bed.report.results):
            await all_of([self._deployment.stop(instance, _SHORT_GRACE_S) for instance in instances])
        else:
            await all_of([self._deployment.stop(instance) for instance in instances])

    async def _take_down(self, instances: Sequence[Container]) -> None:
        """Stop a service while no check runs, and hide its names."""
        await self._load.forget()
        await self._injectors.begin({}, self._without_names(instances))
        await self._shut_down(instances)

    async def _brief_wave(self, fault: Fault | None = None) -> tuple[list[Run], Samples]:
        """Run checks while containers start, and return them with the traffic since the last fault."""
        await self._deployment.refresh()
        await self._deployment.attach_injectors()
        if fault is not None:
            # A container that has started has a new injector, which knows no fault.
            await self._injectors.begin({}, fault)
        runs = await self._load.wave(_BRIEF_WAVE_S, self._is_hung)
        await self._deployment.refresh()
        return runs, await self._injectors.samples()

    async def _move(self) -> None:
        """Start a service at another address, and then at its former one, because a gap would move others later."""
        deployment = self._deployment
        instances = self._instances(self._target.service)
        await deployment.require_room(instances)
        self.victims = instances
        async with contextlib.AsyncExitStack() as undo:
            # Connections to the temporary address must be reset, or they would disturb later scenarios.
            undo.push_async_callback(deployment.occupy, instances)
            undo.push_async_callback(deployment.start, instances)
            await self._take_down(instances)
            await deployment.occupy(instances, undo)
            undo.push_async_callback(self._take_down, instances)
            await deployment.start(instances)
            await self._injectors.begin({})
            await self._judge_move({address for instance in instances for address in instance.addresses})

    async def _judge_move(self, addresses: set[str]) -> None:
        """Run checks until the callers have followed a service from its former addresses, or are known not to."""
        service = self._target.service
        move = decisions.Move(service, self._graph, self._bed.limits, self._earlier)
        watch = Watch(self._bed, self._target, started=[service])
        failing_s = 0.0
        self._began_s = time.monotonic()
        while True:
            runs, samples = await self._brief_wave()
            former = addresses - set(self._addresses(service))
            if not former:
                raise ComposeError(
                    f"Docker has given {service} its former address again; repeat the scenario"
                )
            is_starting = await watch.is_starting()
            move.observe(
                self._elapsed_s(), samples, self._deployment.owners(), former=former, is_starting=is_starting
            )
            is_check_failing = any(run.failure for run in runs)
            if is_check_failing:
                failing_s = move.ready_s
            if self._elapsed_s() >= move.limit_s(is_check_failing=is_check_failing):
                break
        if not move.is_met:
            raise self._no_traffic()
        self._record(runs, samples)
        # The effect is only that of the last wave, which hides how long a cache has kept the former address.
        if failing_s and not is_check_failing:
            self._result.details.append(
                f"checks failed for {failing_s:.1f} s after {service} had started at another address"
            )
        self._result.symptoms.stale_addresses = {
            caller: f"{seconds:.0f} s after {service} had started at another address, {caller} still connected to "
            "the former one"
            for caller, seconds in move.stale.items()
        }

    async def _start_without_callee(self) -> None:
        """Stop a caller and its callee, and start the caller first."""
        deployment = self._deployment
        callees = self._instances(self._target.service)
        callers = self._instances(self._target.starter)
        self.victims = [*callees, *callers]
        owners = deployment.owners()
        async with contextlib.AsyncExitStack() as undo:
            placeholders = contextlib.AsyncExitStack()
            undo.push_async_callback(self._bring_back, callees, callers, placeholders)
            async with contextlib.AsyncExitStack() as restart:
                restart.push_async_callback(deployment.start, callers)
                await self._shut_down(callers)
                # Docker gives out the lowest free address, so each service's addresses are held while it is down.
                # That includes a static one, which Docker would otherwise give to the other service.
                await deployment.reserve(callers, restart)
                await self._take_down(callees)
                await deployment.reserve(callees, placeholders)
                since_s = time.time()
            await self._judge_start(self._without_names(callees), owners, since_s)
            await self._require_state(callees)

    async def _judge_start(self, fault: Fault, owners: decisions.Owners, since_s: float) -> None:
        """Run checks until a caller has met the outage of its callee and, if that is optional, works.

        Args:
            owners: Those of the addresses before the outage.
            since_s: The Unix time of the caller's start.
        """
        caller = self._target.starter
        callee = self._target.service
        must_work = decisions.must_start_alone(callee, self._bed.settings.optional, self._earlier)
        # A caller may accept connections while it waits for a service that it needs.
        self._expects_hang = not must_work
        watch = Watch(self._bed, self._target, started=[caller])
        start = decisions.Start()
        self._began_s = time.monotonic()
        while True:
            runs, samples = await self._brief_wave(fault)
            instances = self._deployment.instances(caller)
            exited = [instance for instance in instances if instance.restarts or instance.state != "running"]
            is_starting = await watch.is_starting()
            has_called = any(
                link[:2] == (caller, callee) for link in count_packets(samples, owners, "request")
            )
            start = decisions.Start(
                started_s=self._elapsed_s() if is_starting else start.started_s,
                is_starting=is_starting,
                has_tried=start.has_tried or has_called or decisions.hits(samples, owners, caller) > 0,
                has_exited=bool(exited),
                is_down=any(instance.state == "exited" for instance in instances),
            )
            awaits_success = must_work and any(run.failure for run in runs)
            limit_s = start.limit_s(self._bed.limits, awaits_success=awaits_success)
            if self._elapsed_s() >= limit_s and (
                exited or self._elapsed_s() >= self._bed.settings.duration_s
            ):
                break
        self._record(runs, samples)
        if exited:
            outcome = f"with status {exited[0].exit_code}" if start.is_down else "and was restarted"
            self._result.symptoms.exit_at_start = f"{exited[0].name} exited {outcome} while {callee} was down"
            self._result.logs[caller] = await self._deployment.log_excerpt(
                exited[0], since_s, has_crashed=True
            )

    async def _bring_back(
        self,
        callees: Sequence[Container],
        callers: Sequence[Container],
        placeholders: contextlib.AsyncExitStack,
    ) -> None:
        """Start a callee at its former addresses, and then the callers that Docker keeps restarting."""
        deployment = self._deployment
        async with placeholders, contextlib.AsyncExitStack() as undo:
            await deployment.refresh()
            current = {container.id: container for container in deployment.containers}
            exited = [
                one for one in callers if current[one.id].restarts or current[one.id].state != "running"
            ]
            # Docker's delay before the next attempt has grown with the outage, and would count as the recovery.
            looping = [caller for caller in exited if current[caller.id].state != "exited"]
            undo.push_async_callback(deployment.start, looping)
            await all_of([deployment.stop(caller, _SHORT_GRACE_S) for caller in looping])
            await deployment.reserve(exited, undo)
            await placeholders.aclose()
            await deployment.start(callees)
