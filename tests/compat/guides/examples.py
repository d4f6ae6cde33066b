"""Runs the examples of the given Markdown pages, and compares their output with the page.

The node at PGHOST and PGPORT must be new, because the examples create roles. Each page gets its
own database `shop`, and its blocks run in order:

- A `text` block directly after a block of code is that code's output.
- Every `sql` block runs in `psql --quiet`, unless `<!-- not run: REASON -->` precedes it. Without
  an output block it must print nothing.
- The line `-- session N` sends the following statements to another connection. After
  `-- session N waits`, they must block on a lock; their output comes at the next use.
- A block in a language of INTERPRETERS runs if it has an output block.
- The times that EXPLAIN prints are replaced by `…`.
"""

import difflib
import os
import re
import subprocess
import sys
import tempfile
import time
from contextlib import closing
from pathlib import Path

EXAMPLE = re.compile(
    r"^(?P<not_run><!-- not run: [^\n]+ -->\n)?"
    r"```(?P<language>\w+)\n(?P<code>.*?)^```\n"
    r"(?:\n```text\n(?P<output>.*?)^```\n)?",
    re.MULTILINE | re.DOTALL,
)
SESSION = re.compile(r"^-- session (\d)( waits)?\n", re.MULTILINE)
INTERPRETERS = {
    "python": [sys.executable],
    "js": ["node"],
    "java": ["java", "-XX:TieredStopAtLevel=1"],
    "sh": ["sh"],
}
DATABASE = "shop"
END_OF_OUTPUT = "end-of-output\n"
TIMEOUT_SECONDS = 120


class Session:
    """One psql process."""

    def __init__(self, database: str) -> None:
        self._process = subprocess.Popen(
            [os.environ.get("PSQL", "psql"), "--no-psqlrc", "--quiet", database],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )

    def send(self, sql: str) -> None:
        assert self._process.stdin
        print(sql, file=self._process.stdin, flush=True)

    def run(self, sql: str) -> str:
        """Returns the output of `sql`, and of what was sent before it."""
        assert self._process.stdout
        self.send(f"{sql}\n\\echo {END_OF_OUTPUT}")
        output = ""
        for line in self._process.stdout:
            if line == END_OF_OUTPUT:
                return output
            output += line
        raise AssertionError(f"psql has exited: {output}")

    def run_silently(self, sql: str) -> None:
        output = self.run(sql)
        assert not output, output

    def close(self) -> None:
        self._process.communicate(timeout=TIMEOUT_SECONDS)


class Database:
    """The database of one page, with its sessions."""

    def __init__(self, admin: Session) -> None:
        self._admin = admin
        self._sessions: dict[str, Session] = {}
        admin.run_silently(f"CREATE DATABASE {DATABASE};")

    def run(self, script: str) -> str:
        parts = ["1", None, *SESSION.split(script)]
        output = ""
        for number, waits, sql in zip(parts[::3], parts[1::3], parts[2::3], strict=True):
            assert number is not None and sql is not None
            if number not in self._sessions:
                self._sessions[number] = Session(DATABASE)
            if waits:
                self._sessions[number].send(sql)
                self._wait_until_blocked()
            else:
                output += self._sessions[number].run(sql)
        return output

    def _wait_until_blocked(self) -> None:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        blocked = "SELECT FROM pg_stat_activity WHERE wait_event_type = 'Lock';"
        while "(1 row)" not in self._admin.run(blocked):
            assert time.monotonic() < deadline, "the session does not wait for a lock"
            time.sleep(0.02)

    def close(self) -> None:
        for session in self._sessions.values():
            session.close()
        self._admin.run_silently(f"DROP DATABASE {DATABASE} WITH (FORCE);")


def run_program(language: str, code: str) -> str:
    address = f"{os.environ['PGHOST']}:{os.environ['PGPORT']}"
    with tempfile.TemporaryDirectory() as folder:
        source = Path(folder, f"example.{language}")
        source.write_text(code.replace("localhost:5432", address))
        finished = subprocess.run(
            [*INTERPRETERS[language], source],
            cwd=folder,
            capture_output=True,
            text=True,
            timeout=TIMEOUT_SECONDS,
        )
    assert finished.returncode == 0, f"{code}\n{finished.stdout}{finished.stderr}"
    return finished.stdout


def is_runnable(example: re.Match[str]) -> bool:
    has_output = example["output"] is not None
    return not example["not_run"] and (example["language"] == "sql" or has_output)


def with_actual_output(example: re.Match[str], database: Database) -> str:
    if not is_runnable(example):
        return example[0]
    language, code = example["language"], example["code"]
    output = database.run(code) if language == "sql" else run_program(language, code)
    output = "\n".join(line.rstrip() for line in output.rstrip().splitlines())
    output = re.sub(r"Time: [\d.]+ ms", "Time: … ms", output)
    return f"```{language}\n{code}```\n" + (f"\n```text\n{output}\n```\n" if output else "")


def check(page: Path, admin: Session) -> bool:
    written = page.read_text()
    with closing(Database(admin)) as database:
        actual = EXAMPLE.sub(lambda example: with_actual_output(example, database), written)
    sys.stdout.writelines(
        difflib.unified_diff(written.splitlines(True), actual.splitlines(True), page.name, "actual")
    )
    if os.environ.get("UPDATE_GUIDES"):
        page.write_text(actual)
        return True
    return actual == written


def main() -> int:
    results = []
    with closing(Session("postgres")) as admin:
        for page in map(Path, sys.argv[1:]):
            if count := sum(map(is_runnable, EXAMPLE.finditer(page.read_text()))):
                print(f"{page.name}: {count} examples", flush=True)
                results.append(check(page, admin))
    assert results, "no page has an example"
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
