"""Probes every known address from a thread and a connection of its own, and chooses nodes.

A slow statement does not delay that connection, so a missing answer means that the node or the
network has stopped. Only then are the node's borrowed connections broken. A node that refuses
connections or answers with an error is merely not chosen: it may be draining, and its open
transactions can finish.
"""

import itertools
import random
import threading
import time
from dataclasses import dataclass, field

import psycopg

from ._config import Address, Login
from ._errors import ConfigError, Unavailable
from ._node import Node, NodeOptions
from ._routing import Access, Health, Report, Routing, Startup

_TICK = 0.1
# The minimum pause between two probes. It applies even when a failed pooled connection requests an
# immediate probe.
_MINIMUM_PAUSE = 0.05


@dataclass
class _Monitor:
    node: Node
    probe_now: threading.Event = field(default_factory=threading.Event)
    # How long the current probe has been unanswered. None between probes, and once the node has
    # been marked as silent.
    waited: float | None = None


class Cluster:
    def __init__(
        self, login: Login, routing: Routing, options: NodeOptions, probe_interval: float
    ) -> None:
        self._login = login
        self._routing = routing
        self._options = options
        self._probe_interval = probe_interval
        # Guards the routing and the monitors.
        self._changed = threading.Condition()
        self._monitors: dict[Address, _Monitor] = {}
        self._closed = threading.Event()
        # Short-lived processes would otherwise all choose the same node.
        self._round_robin = itertools.count(random.SystemRandom().randrange(65_536))

    def start(self, timeout: float) -> None:
        """Wait for the first probes. Raise if no seed accepts the login."""
        threading.Thread(target=self._watch_for_silence, name="quorate", daemon=True).start()
        with self._changed:
            self._publish()
            self._changed.wait_for(lambda: self._routing.startup() is not Startup.PROBING, timeout)
            startup, nodes = self._routing.startup(), self._routing.describe()
        if startup is Startup.MIXED_SEEDS:
            raise ConfigError(f"the seeds belong to different databases: {nodes}")
        if startup is not Startup.READY:
            raise Unavailable(f"no node is available: {nodes}")

    def close(self) -> None:
        with self._changed:
            self._closed.set()
            self._publish()

    def choose(self, access: Access, deadline: float) -> tuple[Address, Node]:
        """Wait for a suitable node, and return the least loaded. Ties take turns."""
        with self._changed:
            while not self._closed.is_set():
                if addresses := self._routing.choose(access):
                    first = next(self._round_robin) % len(addresses)
                    rotated = addresses[first:] + addresses[:first]
                    address = min(rotated, key=lambda one: self._monitors[one].node.load)
                    return address, self._monitors[address].node
                if (remaining := deadline - time.monotonic()) <= 0:
                    raise Unavailable(f"no suitable node is available: {self._routing.describe()}")
                self._changed.wait(remaining)
        raise Unavailable("the pool is closed")

    def suspect(self, address: Address, reason: str) -> None:
        """Avoid the address until a probe has succeeded, and ask for that probe."""
        with self._changed:
            if monitor := self._monitors.get(address):
                monitor.probe_now.set()
            self._routing.failed(address, reason)
            self._publish()

    def describe(self) -> str:
        with self._changed:
            return self._routing.describe()

    def _publish(self) -> None:
        """Keep one monitor for each known or used address, and wake the waiters. Needs the lock."""
        wanted = set() if self._closed.is_set() else self._routing.addresses()
        for address in self._monitors.keys() - wanted:
            monitor = self._monitors[address]
            monitor.node.close()
            # Only its monitor can break the borrowed connections if the node falls silent.
            if self._closed.is_set() or not monitor.node.load:
                del self._monitors[address]
                monitor.probe_now.set()
        for address in wanted - self._monitors.keys():
            monitor = _Monitor(Node(self._login.conninfo(address), self._options))
            self._monitors[address] = monitor
            name, arguments = f"quorate {address}", (address, monitor)
            threading.Thread(target=self._run, name=name, args=arguments, daemon=True).start()
        self._changed.notify_all()

    def _run(self, address: Address, monitor: _Monitor) -> None:
        while self._monitors.get(address) is monitor:
            monitor.probe_now.clear()
            result: Report | str
            try:
                result = self._probe(monitor)
            except (psycopg.Error, OSError) as error:
                result = summary(error)
            self._record(address, monitor, result)
            self._closed.wait(_MINIMUM_PAUSE)
            monitor.probe_now.wait(self._probe_interval - _MINIMUM_PAUSE)
        monitor.node.end_probes()

    def _probe(self, monitor: _Monitor) -> Report:
        # The password callback runs before the probe, so that its time is not the node's.
        passwords = self._options.passwords
        password = passwords.fetch() if passwords and not monitor.node.is_connected else None
        with self._changed:
            monitor.waited = 0.0
        return monitor.node.probe(password)

    def _record(self, address: Address, monitor: _Monitor, result: Report | str) -> None:
        with self._changed:
            monitor.waited = None
            if self._monitors.get(address) is not monitor:
                return
            if isinstance(result, Report):
                monitor.node.open()
                self._routing.answered(address, result)
            else:
                if not monitor.node.is_connected:
                    monitor.node.close()
                self._routing.failed(address, result)
            self._publish()

    def _watch_for_silence(self) -> None:
        last = time.monotonic()
        while not self._closed.wait(_TICK):
            now = time.monotonic()
            # Cap the elapsed time, so that a stall of this process does not mark healthy nodes as
            # silent while their answers wait to be read.
            elapsed, last = min(now - last, self._options.silence_timeout / 4), now
            with self._changed:
                for address, monitor in list(self._monitors.items()):
                    if monitor.waited is None:
                        continue
                    monitor.waited += elapsed
                    if monitor.waited >= self._options.silence_timeout:
                        monitor.waited = None
                        monitor.node.close()
                        monitor.node.interrupt()
                        self._routing.failed(address, "no answer", Health.SILENT)
                        self._publish()


def summary(error: Exception) -> str:
    """Return the message of an error as one line."""
    return " ".join(str(error).split())
