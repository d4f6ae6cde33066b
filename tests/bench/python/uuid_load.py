"""Loads rows with a random UUID key and three indexes on random values, by COPY and in commits.

The figure is PostgreSQL's CPU time divided by Quorate's, counted until a checkpoint has ended and
the server is idle. Each round fills new tables, and the medians of the rounds are compared. Earlier
tables stay, because removing their rows would add work to a later round.
"""

import argparse
import sys
import time
from pathlib import Path
from random import Random
from statistics import median

from servers import Server, add_arguments, from_arguments

ROWS_PER_COMMIT = 100
IDLE_SECONDS = 3
IDLE_SHARE_OF_A_CORE = 0.04
SETTLE_LIMIT_SECONDS = 900
INSERT = """insert into {table}
    select * from unnest(%s::uuid[], %s::bigint[], %s::uuid[], %s::text[], %s::text[])"""

Batch = list[tuple[str, ...]]


def make_batches(count: int) -> list[Batch]:
    bits = Random(1).getrandbits
    rows: Batch = [
        (f"{bits(128):032x}", str(bits(62)), f"{bits(128):032x}", f"{bits(80):020x}", "x" * 40)
        for _ in range(count)
    ]
    return [rows[start : start + ROWS_PER_COMMIT] for start in range(0, count, ROWS_PER_COMMIT)]


def cpu_seconds_when_idle(server: Server, quiet_seconds: int = IDLE_SECONDS) -> float:
    for _ in range(SETTLE_LIMIT_SECONDS // quiet_seconds):
        before = server.cpu_seconds()
        time.sleep(quiet_seconds)
        if (after := server.cpu_seconds()) - before < IDLE_SHARE_OF_A_CORE * quiet_seconds:
            return after
    sys.exit(f"the server is still busy after {SETTLE_LIMIT_SECONDS} s")


def written_mib(server: Server) -> float:
    """What the server's main process has passed to `write` and similar calls."""
    fields = Path(f"/proc/{server.process}/io").read_text().split()
    return int(fields[fields.index("wchar:") + 1]) / (1 << 20)


def load(server: Server, table: str, batches: list[Batch], by_copy: bool) -> float:
    """Creates and fills a table. Returns the server's CPU time."""
    with server.connect() as link:
        link.execute(
            f"create table {table} (id uuid primary key, a bigint, b uuid, c text, d text)"
        )
        for column in "abc":
            link.execute(f"create index on {table} ({column})")
        before = cpu_seconds_when_idle(server)
        if by_copy:
            with link.cursor().copy(f"copy {table} from stdin") as copy:
                for batch in batches:
                    copy.write("".join("\t".join(row) + "\n" for row in batch))
        else:
            for batch in batches:
                arrays = ["{" + ",".join(column) + "}" for column in zip(*batch, strict=True)]
                link.execute(INSERT.format(table=table), arrays, prepare=True)
        link.execute("checkpoint")
        seconds = cpu_seconds_when_idle(server) - before
        if link.execute(f"select count(*) from {table}").fetchone() != (sum(map(len, batches)),):
            sys.exit(f"the table {table} has the wrong number of rows")
        return seconds


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    add_arguments(parser)
    parser.add_argument("--rows", type=int, required=True)
    parser.add_argument("--rounds", type=int, required=True)
    arguments = parser.parse_args()
    batches = make_batches(arguments.rows)
    servers = from_arguments(arguments)
    print(f"{arguments.rows} rows, medians of {arguments.rounds} rounds.\n")
    print("| load | ratio | PostgreSQL, CPU s | Quorate, CPU s | Quorate, MiB written |")
    print("| --- " * 5 + "|")
    for kind, title in ("copied", "one COPY"), ("commits", f"commits of {ROWS_PER_COMMIT} rows"):
        seconds: list[list[float]] = [[], []]
        written = []
        for number in range(arguments.rounds):
            table, before = f"{kind}{number}", written_mib(servers[0])
            for side in number % 2, 1 - number % 2:
                seconds[side].append(load(servers[side], table, batches, by_copy=kind == "copied"))
            written.append(written_mib(servers[0]) - before)
        ours, theirs, mib = median(seconds[0]), median(seconds[1]), median(written)
        print(f"| {title} | {theirs / ours:.2f} | {theirs:.1f} | {ours:.1f} | {mib:.0f} |")


if __name__ == "__main__":
    main()
