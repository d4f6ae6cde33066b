"""Runs the unmodified Wagtail of `tests/run applications`: its migrations, publishing and search.

The figure is PostgreSQL's CPU time divided by Quorate's, counted until a checkpoint has ended and
the servers are idle. Elapsed time would mostly measure Wagtail. Each round has a new database, and
the medians of the rounds are compared. Wagtail connects to the first server of each system.

This figure stands for applications that Quorate was not tuned on. If a change is made for
Wagtail's speed, replace Wagtail with another application.
"""

import argparse
import subprocess
import tempfile
from pathlib import Path
from statistics import median

from servers import Server, add_arguments, systems_from_arguments
from uuid_load import cpu_seconds_when_idle

APPLICATION = Path(__file__).resolve().parents[2] / "compat/applications/programs/use_wagtail.py"
TIMEOUT_SECONDS = 900


def settled_cpu_seconds(servers: list[Server]) -> float:
    for server in servers:
        with server.connect() as link:
            link.execute("checkpoint")
    for server in servers:
        cpu_seconds_when_idle(server, quiet_seconds=1)
    return sum(server.cpu_seconds() for server in servers)


def run(servers: list[Server], interpreter: Path, database: str) -> float:
    """Runs the application, which checks its own results. Returns the servers' CPU time."""
    with servers[0].connect() as link, tempfile.TemporaryDirectory() as folder:
        link.execute(f"create database {database}")
        before = settled_cpu_seconds(servers)
        url = f"{servers[0].url.rsplit('/', 1)[0]}/{database}"
        subprocess.run(
            [interpreter, "-B", APPLICATION, url],
            cwd=folder,
            stdout=subprocess.DEVNULL,
            timeout=TIMEOUT_SECONDS,
            check=True,
        )
        return settled_cpu_seconds(servers) - before


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    add_arguments(parser)
    parser.add_argument("--python", type=Path, required=True, help="an interpreter with Wagtail")
    parser.add_argument("--rounds", type=int, required=True)
    arguments = parser.parse_args()
    systems = systems_from_arguments(arguments)
    seconds: list[list[float]] = [[], []]
    for number in range(arguments.rounds):
        for side in number % 2, 1 - number % 2:
            seconds[side].append(run(systems[side], arguments.python, f"wagtail{number}"))
    ours, theirs = map(median, seconds)
    print(f"Medians of {arguments.rounds} rounds.\n")
    print("| application | ratio | PostgreSQL, CPU s | Quorate, CPU s |")
    print("| --- " * 4 + "|")
    print(f"| Wagtail | {theirs / ours:.2f} | {theirs:.1f} | {ours:.1f} |")


if __name__ == "__main__":
    main()
