"""Which clusters belong to the global database, and the highest epoch among them.

A cluster that disappears from the primary's list has been removed. It may be unaware of its
removal, so its reports are ignored, even if they have a higher epoch.
"""


class Members:
    def __init__(self) -> None:
        # The highest epoch that each cluster has reported.
        self._epochs: dict[str, int] = {}
        # The clusters that each cluster listed when it last reported as the primary.
        self._listed: dict[str, frozenset[str]] = {}
        self._removed: set[str] = set()

    @property
    def epoch(self) -> int:
        return max(self._epochs.values(), default=0)

    def is_removed(self, cluster: str) -> bool:
        return cluster in self._removed

    def observe(
        self, cluster: str, epoch: int, listed: frozenset[str], *, is_ready_primary: bool
    ) -> None:
        """Record a report from a node of `cluster`. An unready node's cluster list may be stale."""
        before = self.epoch
        if self.is_removed(cluster):
            return
        self._epochs[cluster] = max(epoch, self._epochs.get(cluster, 0))
        if epoch < before:
            return
        if is_ready_primary:
            self._removed |= self._listed.get(cluster, frozenset()) - listed
            self._listed[cluster] = listed
        if is_ready_primary or epoch > before:
            self._removed -= listed

    def note_independent(self, cluster: str, global_id: str) -> None:
        """Forget the epoch of a cluster that has answered with another global id."""
        # A node that has not learned the global id yet reports its cluster's id in its place. That
        # does not mean that the cluster has left.
        if global_id != cluster:
            self._epochs.pop(cluster, None)
