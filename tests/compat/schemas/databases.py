"""Creates, dumps and restores databases of the test cluster."""

import subprocess
import uuid
from pathlib import Path
from typing import Any

import psycopg

from nodes import Node, url


def run(*command: object) -> str:
    finished = subprocess.run(list(map(str, command)), capture_output=True, text=True, timeout=900)
    assert (finished.returncode, finished.stderr) == (0, ""), finished.stderr
    return finished.stdout


def query(target: str, sql: str) -> list[Any]:
    """Runs the statements, and returns the rows of the last."""
    with psycopg.connect(target, autocommit=True) as connection:
        cursor = connection.execute(sql)
        while cursor.nextset():
            pass
        return cursor.fetchall() if cursor.description else []


def create(node: Node, mode: str = "optimistic") -> str:
    name = f"d{uuid.uuid4().hex}"
    query(url([node]), f"CREATE DATABASE {name}")
    query(url([node]), f"ALTER DATABASE {name} SET quorate.concurrency = {mode}")
    return name


def dump(source: str, archive: Path) -> list[str]:
    """Writes an archive, and returns its SQL without the lines that differ between equal dumps."""
    run("pg_dump", "--format=custom", "--no-sync", "--file", archive, source)
    lines = run("pg_restore", "--file=-", archive).splitlines()
    varying = ("\\restrict", "\\unrestrict", "-- Dumped")
    return [line for line in lines if not line.startswith(varying)]
