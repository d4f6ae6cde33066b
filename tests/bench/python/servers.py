"""The servers that `cargo xtask bench` has started, and their CPU time."""

import argparse
import os
import time
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import psycopg
from psycopg.rows import TupleRow


class Server(NamedTuple):
    url: str
    process: int

    def connect(self) -> psycopg.Connection[TupleRow]:
        return psycopg.connect(self.url, autocommit=True)

    def cpu_seconds(self) -> float:
        """The CPU time of the process and of its children, living or dead."""
        total = 0.0
        for process in map(int, filter(str.isdigit, os.listdir("/proc"))):
            # A process may exit during the listing.
            with suppress(OSError):
                fields = Path(f"/proc/{process}/stat").read_text().rsplit(")", 1)[1].split()
                if self.process in (process, int(fields[1])):
                    # The id that clock_getcpuclockid returns. It counts nanoseconds, not ticks.
                    total += time.clock_gettime(~process << 3 | 2)
                    total += sum(map(int, fields[13:15])) / os.sysconf("SC_CLK_TCK")
        return total


def add_arguments(parser: argparse.ArgumentParser) -> None:
    for name in "--quorate", "--postgres":
        parser.add_argument(name, nargs=2, action="append", required=True, metavar=("URL", "PID"))


def systems_from_arguments(arguments: argparse.Namespace) -> list[list[Server]]:
    """The nodes of Quorate, and PostgreSQL's primary followed by its standbys."""
    return [
        [Server(url, int(process)) for url, process in servers]
        for servers in (arguments.quorate, arguments.postgres)
    ]


def from_arguments(arguments: argparse.Namespace) -> list[Server]:
    """The only server of Quorate and that of PostgreSQL, in that order."""
    return [server for (server,) in systems_from_arguments(arguments)]
