"""Searches an hnsw index for the ten nearest vectors by cosine distance, on both systems.

The figures are the server's CPU time to build the index, and for each hnsw.ef_search the recall and
the CPU time of a prepared search. The times at a recall of 0.95 and 0.99 are interpolated. The
true neighbours come from a sequential scan on PostgreSQL. The program fails if Quorate does not
reach a recall of 0.95.

A synthetic vector is the sum of a topic, of words that are mostly from that topic, and of a
little noise. Real embeddings can be given as a file of little-endian 32-bit floats.
"""

from __future__ import annotations

import argparse
import struct
import sys
from array import array
from collections.abc import Iterator
from itertools import islice, pairwise
from pathlib import Path
from random import Random
from typing import NamedTuple

from servers import Server, add_arguments, from_arguments
from uuid_load import cpu_seconds_when_idle

QUERIES = 200
EFFORTS = 10, 15, 20, 30, 40, 60, 80, 120, 160, 240, 320, 640
RECALLS = 0.95, 0.99
TOPICS = 100
WORDS_PER_TOPIC = 20
SEARCH = "select id from item order by embedding <=> %s::vector limit 10"
INDEX = "create index on item using hnsw (embedding vector_cosine_ops)"
SCORED = "select sum(idx_tup_read) from pg_stat_user_indexes where relname = 'item'"


class Point(NamedTuple):
    effort: int
    recall: float
    milliseconds: float
    entries: float


def synthetic(dimensions: int) -> Iterator[array[float]]:
    random = Random(1)

    def pool(count: int, scale: float) -> list[list[float]]:
        return [[random.gauss(0, scale) for _ in range(dimensions)] for _ in range(count)]

    topics, words, noise = pool(TOPICS, 1), pool(TOPICS * WORDS_PER_TOPIC, 1), pool(2000, 0.7)
    while True:
        topic = random.randrange(TOPICS)
        own = words[topic * WORDS_PER_TOPIC : (topic + 1) * WORDS_PER_TOPIC]
        parts = topics[topic], *random.sample(own, 3), random.choice(words), random.choice(noise)
        yield array("f", map(sum, zip(*parts, strict=True)))


def from_file(path: Path, dimensions: int) -> Iterator[array[float]]:
    for values in struct.iter_unpack(f"<{dimensions}f", path.read_bytes()):
        yield array("f", values)


def load(server: Server, vectors: list[array[float]], index_first: bool) -> float:
    """Returns the CPU time for the index, which includes the load if the index comes first."""
    dimensions = len(vectors[0])
    row = struct.Struct(f">hiiihh{dimensions}f")
    with server.connect() as link:
        link.execute("create extension vector")
        link.execute("set maintenance_work_mem = '1GB'")
        link.execute(f"create table item (id int primary key, embedding vector({dimensions}))")
        before = server.cpu_seconds()
        if index_first:
            link.execute(INDEX)
        with link.cursor().copy("copy item from stdin (format binary)") as copy:
            copy.write(b"PGCOPY\n\xff\r\n\0" + bytes(8))
            for number, vector in enumerate(vectors):
                copy.write(row.pack(2, 4, number, 4 + 4 * dimensions, dimensions, 0, *vector))
            copy.write(b"\xff\xff")
        link.execute("analyze item")
        if not index_first:
            before = cpu_seconds_when_idle(server)
            link.execute(INDEX)
        return cpu_seconds_when_idle(server, quiet_seconds=6) - before


def measure(server: Server, queries: list[str], truth: list[set[tuple[int]]]) -> list[Point]:
    points = []
    with server.connect() as link:

        def search() -> list[set[tuple[int]]]:
            return [set(link.execute(SEARCH, [query], prepare=True)) for query in queries]

        def scored() -> int:
            return int(next(link.execute(SCORED))[0])

        link.execute("set enable_seqscan = off")
        for effort in EFFORTS:
            link.execute(f"set hnsw.ef_search = {effort}")
            search()
            entries, before = scored(), server.cpu_seconds()
            found = search()
            seconds, entries = server.cpu_seconds() - before, scored() - entries
            hits = sum(len(rows & wanted) for rows, wanted in zip(found, truth, strict=True))
            recall, count = hits / sum(map(len, truth)), len(queries)
            points.append(Point(effort, recall, 1000 * seconds / count, entries / count))
            if recall > max(RECALLS):
                break
    return points


def time_at(points: list[Point], recall: float) -> str:
    if points[0].recall >= recall:
        return f"{points[0].milliseconds:.2f} or less"
    for low, high in pairwise(points):
        if high.recall >= recall:
            share = (recall - low.recall) / (high.recall - low.recall)
            return f"{low.milliseconds + share * (high.milliseconds - low.milliseconds):.2f}"
    return "not reached"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    add_arguments(parser)
    parser.add_argument("--rows", type=int, required=True)
    parser.add_argument("--dimensions", type=int, required=True)
    parser.add_argument("--file", type=Path)
    parser.add_argument("--index-first", action="store_true")
    arguments = parser.parse_args()
    dimensions = arguments.dimensions
    source = from_file(arguments.file, dimensions) if arguments.file else synthetic(dimensions)
    queries = [str(vector.tolist()) for vector in islice(source, QUERIES)]
    vectors = list(islice(source, arguments.rows))
    if not vectors:
        sys.exit(f"the file must have more than {QUERIES} vectors")
    servers = dict(zip(("Quorate", "pgvector"), from_arguments(arguments), strict=True))
    builds = {name: load(one, vectors, arguments.index_first) for name, one in servers.items()}
    with servers["pgvector"].connect() as link:
        link.execute("set enable_indexscan = off")
        truth = [set(link.execute(SEARCH, [query])) for query in queries]
    results = {name: measure(server, queries, truth) for name, server in servers.items()}
    print(f"{len(vectors)} vectors of {dimensions} dimensions.\n")
    print("| system | ef_search | recall | CPU ms | entries scored |\n" + "| --- " * 5 + "|")
    for name, points in results.items():
        for effort, recall, milliseconds, entries in points:
            scored = f"{entries:.0f}" if name == "Quorate" else "-"
            print(f"| {name} | {effort} | {recall:.3f} | {milliseconds:.2f} | {scored} |")
    print("\n| system | build, CPU s | CPU ms at 0.95 | at 0.99 |\n" + "| --- " * 4 + "|")
    for name, points in results.items():
        times = " | ".join(time_at(points, recall) for recall in RECALLS)
        print(f"| {name} | {builds[name]:.1f} | {times} |")
    if all(point.recall < min(RECALLS) for point in results["Quorate"]):
        sys.exit(f"Quorate does not reach a recall of {min(RECALLS)}")


if __name__ == "__main__":
    main()
