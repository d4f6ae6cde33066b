"""The errors of a pool. Only after OutcomeUnknown can a transaction have committed.

They are not psycopg errors, so that a handler for lost connections does not retry an unknown
outcome by accident.
"""


class Error(Exception):
    """The base of the pool's own errors. Errors of statements are psycopg's."""


class ConfigError(Error, ValueError):
    """The URL or an option is invalid, or the seeds belong to different global databases."""


class Unavailable(Error):
    """No suitable node gave a connection in time. The message has the state of each node."""


class RetriesExhausted(Error):
    """The transaction kept failing until the timeout. `__cause__` is the last failure."""

    def __init__(self, attempts: int, reason: str) -> None:
        super().__init__(attempts, reason)
        self.attempts = attempts
        self.reason = reason

    def __str__(self) -> str:
        return f"the transaction failed {self.attempts} times, last with: {self.reason}"


class OutcomeUnknown(Error):
    """The answer to COMMIT was lost, and no node could tell the outcome in time.

    Do not run the transaction again before `Pool.committed(transaction_id)` has returned False.
    """

    def __init__(self, transaction_id: int, reason: str) -> None:
        super().__init__(transaction_id, reason)
        self.transaction_id = transaction_id
        self.reason = reason

    def __str__(self) -> str:
        return f"the outcome of transaction {self.transaction_id} is unknown: {self.reason}"
