"""Fixtures. A test leaves the shared nodes running, with the three-node cluster as primary."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import pytest

from nodes import GlobalDatabase, Node, free_port


@contextmanager
def _starter(folder: Path) -> Iterator[Callable[..., Node]]:
    with ExitStack() as stack:

        def start(*options: str, **keywords: Any) -> Node:
            node = Node(folder, *options, **keywords)
            stack.callback(node.close)
            return node

        yield start


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Callable[..., Node]]:
    """Starts nodes that end with the test."""
    with _starter(tmp_path) as starter:
        yield starter


@pytest.fixture(scope="session")
def database(tmp_path_factory: pytest.TempPathFactory) -> Iterator[GlobalDatabase]:
    with _starter(tmp_path_factory.mktemp("global")) as starter:
        yield GlobalDatabase(starter)


@pytest.fixture(scope="session")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    with _starter(tmp_path_factory.mktemp("single")) as starter:
        yield starter().wait_ready()


@pytest.fixture(scope="session")
def secure_node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    with _starter(tmp_path_factory.mktemp("secure")) as starter:
        options = ("--qp-isolation", "process", "--reader-addr", f"127.0.0.1:{free_port()}")
        yield starter(*options, is_secure=True).wait_ready()
