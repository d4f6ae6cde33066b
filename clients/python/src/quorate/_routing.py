"""Chooses addresses from the results of probes. A state machine without I/O.

An address is usable if its last probe succeeded, and its node is ready and in the highest epoch
ever seen. Writes go to the nearest usable addresses of the primary. So do reads, but they prefer
read-only addresses. Only with `max_lag` do reads also go to other clusters.
"""

from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass, field
from enum import Enum, auto

from ._config import Address
from ._members import Members

# Addresses within this many seconds of the shortest round trip count as equally near.
LATENCY_WINDOW = 0.015
# The number of recent round-trip times kept per address. Routing uses their minimum, because load
# can only lengthen a round trip.
ROUND_TRIP_SAMPLES = 16
MAXIMUM_ADDRESSES = 1024


class Access(Enum):
    WRITE = auto()
    READ = auto()


class Health(Enum):
    UNPROBED = auto()
    UP = auto()
    SILENT = auto()
    DOWN = auto()
    FOREIGN = auto()


class Startup(Enum):
    """Progress of the first probes."""

    PROBING = auto()
    READY = auto()
    FAILED = auto()
    MIXED_SEEDS = auto()


@dataclass(frozen=True)
class Report:
    """What a node says about itself."""

    global_id: str
    epoch: int
    cluster_id: str
    node_id: int
    role: str
    lag_seconds: float | None
    region: str
    is_ready: bool
    # The probed address is a reader address, or the cluster is not primary.
    is_read_only: bool
    # The SQL and reader addresses of all nodes.
    listed: frozenset[Address]
    round_trip: float
    # The ids of all clusters.
    clusters: frozenset[str] = frozenset()


@dataclass
class _Target:
    is_seed: bool = False
    health: Health = Health.UNPROBED
    description: str = "no answer"
    report: Report | None = None
    round_trips: deque[float] = field(default_factory=lambda: deque(maxlen=ROUND_TRIP_SAMPLES))


class Routing:
    def __init__(
        self,
        seeds: Iterable[Address],
        *,
        region: str | None = None,
        max_lag: float | None = None,
        discovery: bool = True,
    ) -> None:
        self._region = region
        self._max_lag = max_lag
        self._discovery = discovery
        self._global_id: str | None = None
        self._members = Members()
        self._targets = {seed: _Target(is_seed=True) for seed in seeds}

    def addresses(self) -> set[Address]:
        """Return the addresses to probe."""
        return set(self._targets)

    def answered(self, address: Address, report: Report) -> None:
        self._global_id = self._global_id or report.global_id
        if report.global_id != self._global_id:
            self._members.note_independent(report.cluster_id, report.global_id)
            self.failed(address, f"belongs to global database {report.global_id}", Health.FOREIGN)
            return
        is_ready_primary = report.role == "primary" and report.is_ready
        self._members.observe(
            report.cluster_id, report.epoch, report.clusters, is_ready_primary=is_ready_primary
        )
        if self._discovery:
            for listed in report.listed - self._targets.keys():
                if len(self._targets) < MAXIMUM_ADDRESSES:
                    self._targets[listed] = _Target()
        if target := self._targets.get(address):
            target.health, target.report = Health.UP, report
            target.round_trips.append(report.round_trip)
            state = f"{report.role} in epoch {report.epoch}"
            if self._members.is_removed(report.cluster_id):
                state = "removed"
            target.description = state if report.is_ready else "not ready"

    def failed(self, address: Address, reason: str, health: Health = Health.DOWN) -> None:
        """Avoid the address until a probe succeeds. Forget it if the other nodes do not list it."""
        target = self._targets.get(address)
        if target is None:
            return
        target.health, target.description, target.report = health, reason, None
        reports = [other.report for other in self._targets.values() if other.report]
        if not target.is_seed and reports and all(address not in one.listed for one in reports):
            del self._targets[address]

    def startup(self) -> Startup:
        """Wait for discovered addresses too: the seeds may all belong to a former primary."""
        targets = self._targets.values()
        healths = {target.health for target in targets}
        if any(target.is_seed and target.health is Health.FOREIGN for target in targets):
            return Startup.MIXED_SEEDS
        if Health.UNPROBED in healths:
            return Startup.PROBING
        if self._global_id is not None:
            return Startup.READY
        return Startup.PROBING if Health.SILENT in healths else Startup.FAILED

    def choose(self, access: Access) -> list[Address]:
        usable = self._usable()
        if access is Access.WRITE or self._max_lag is None:
            is_switching = any(one.role == "switching" for one in usable.values())
            usable = {a: r for a, r in usable.items() if r.role == "primary"}
            if access is Access.WRITE:
                usable = {a: r for a, r in usable.items() if not r.is_read_only}
            # During a switchover, the next primary may already have commits. Two standbys that were
            # promoted independently can share an epoch.
            if is_switching or len({one.cluster_id for one in usable.values()}) > 1:
                return []
        near = [address for address, report in usable.items() if report.region == self._region]
        if usable and not near:
            times = {address: min(self._targets[address].round_trips) for address in usable}
            limit = min(times.values()) + LATENCY_WINDOW
            near = [address for address, time in times.items() if time <= limit]
        return sorted([address for address in near if usable[address].is_read_only] or near)

    def _usable(self) -> dict[Address, Report]:
        """Return at most one writable and one read-only address of each node.

        An advertised address is preferred to a seed address, which may be a load balancer.
        """
        best: dict[tuple[str, int, bool], tuple[Address, Report]] = {}
        epoch = self._members.epoch
        for address, target in self._targets.items():
            report = target.report
            if report and report.is_ready and report.epoch == epoch and self._serves(report):
                key = (report.cluster_id, report.node_id, report.is_read_only)
                if key not in best or address in report.listed:
                    best[key] = (address, report)
        return dict(best.values())

    def _serves(self, report: Report) -> bool:
        if self._members.is_removed(report.cluster_id):
            return False
        if report.role == "standby":
            # A standby reports no lag value if it has diverged from the primary's history.
            lag = report.lag_seconds
            return lag is not None and self._max_lag is not None and lag <= self._max_lag
        return report.role in ("primary", "switching")

    def describe(self) -> str:
        """Return the state of every address, for error messages."""
        return "; ".join(f"{address}: {one.description}" for address, one in self._targets.items())
