"""A cluster of three nodes, of which only the first has the files of extensions."""

import os
from collections.abc import Iterator
from contextlib import ExitStack, closing

import pytest

from databases import query
from nodes import Node, url, wait_for

# On a stalling machine, an election or an expired lease would lose locks.
TIMEOUTS = ("--min-election-timeout", "60s", "--lease", "60s")


@pytest.fixture(scope="session")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Node]]:
    folder = tmp_path_factory.mktemp("cluster")
    with ExitStack() as stack:

        def start(zone: str, *options: str) -> Node:
            node = Node(folder, "--locality", f"region=here,zone={zone}", *TIMEOUTS, *options)
            return stack.enter_context(closing(node)).wait_ready()

        first = start("a", "--adjudicators", "1", "--extension-dir", os.environ["EXTENSION_DIR"])
        others = [start(zone, "--join", first.node_addr) for zone in "bc"]
        voters = "SELECT min(cardinality(voters)) FROM sys.shards"
        wait_for(lambda: query(url([first]), voters) == [(3,)], "three voters")
        yield [first, *others]
