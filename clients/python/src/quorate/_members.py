"""Which clusters belong to the global database, and the highest epoch among them.

A cluster that the primary has listed and lists no more was removed. It may not know that, so
nothing that it says counts, not even a higher epoch.
"""


class Members:
    def __init__(self) -> None:
        # The highest that each cluster has reported.
        self._epochs: dict[str, int] = {}
        # What each cluster last listed as the primary.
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
        """Take the report of a node of `cluster`. A node that is not ready may have an old list."""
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
        # A node that has not learned the global id yet gives its cluster's id instead.
        if global_id != cluster:
            self._epochs.pop(cluster, None)
