"""A failover-aware connection pool for Quorate, built on psycopg 3 and psycopg_pool."""

from ._errors import ConfigError, Error, OutcomeUnknown, RetriesExhausted, Unavailable
from ._pool import Pool

__all__ = ["ConfigError", "Error", "OutcomeUnknown", "Pool", "RetriesExhausted", "Unavailable"]
