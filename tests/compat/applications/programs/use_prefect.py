"""Prefect: its server migrates, and eight clients run flows through its API."""

import os
import sys
from importlib.metadata import version

from script import URL, free_port, in_threads, print_version, request, serving

CLIENTS = 8
RUNS_PER_CLIENT = 4

port = free_port()
api = f"http://127.0.0.1:{port}/api"
os.environ.update(
    PREFECT_API_URL=api,
    PREFECT_SERVER_DATABASE_CONNECTION_URL=URL.replace("postgresql:", "postgresql+asyncpg:"),
    PREFECT_SERVER_ANALYTICS_ENABLED="false",
    PREFECT_CLOUD_ENABLE_ORCHESTRATION_TELEMETRY="false",
    PREFECT_TELEMETRY_ENABLE_RESOURCE_METRICS="false",
    PREFECT_SERVER_UI_ENABLED="false",
    PREFECT_LOGGING_LEVEL="WARNING",
)

# Prefect reads its settings on import.
from prefect import flow, task  # noqa: E402


@task
def square(number: int) -> int:
    return number * number


@flow
def compute(number: int) -> int:
    return square(number)


def client(number: int) -> None:
    for _ in range(RUNS_PER_CLIENT):
        assert compute(number) == number * number


print_version(version("prefect"))
start = [sys.executable, "-m", "prefect", "server", "start", "--host", "127.0.0.1", "--port", port]
with serving(port, *start):
    in_threads(CLIENTS, client)
    states = [run["state_type"] for run in request("POST", f"{api}/flow_runs/filter", {})]
    assert states == ["COMPLETED"] * (CLIENTS * RUNS_PER_CLIENT), states
    assert request("POST", f"{api}/flows/count", {}) == 1
