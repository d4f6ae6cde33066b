"""Runs `console` blocks of the pages in docs/operating, and compares their output with the page.

Usage: transcripts.py PROGRAM PORT..., with twelve free ports.

A line that begins with `$ ` is a command, and the other lines must appear in the output, in order.
`…` matches any text. Times, ids, ports and other long or fractional numbers may differ.
"""

import os
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path

PAGES = Path(__file__).resolve().parents[3] / "docs/operating"
COMMAND = re.compile(r"^\$ ((?:.*\\\n)*.*\n)", re.MULTILINE)
VARYING = re.compile(r"\d{4}-\d\d-\d\dT[\d:.]+Z|[0-9a-f-]{16,}|\d+(\.\d+)+|\d{4,}")
TIMEOUT_SECONDS = 120


def blocks(page: str, heading: str, language: str) -> list[str]:
    """The blocks of one language under a heading, without those of its subsections."""
    section = (PAGES / page).read_text().split(f"# {heading}\n", 1)[1].split("\n##")[0]
    found = re.findall(rf"^```{language}\n(.*?)^```", section, re.MULTILINE | re.DOTALL)
    assert found, f"{page} has no {language} block under {heading}"
    return found


def normalized(line: str) -> str:
    return " ".join(VARYING.sub("#", line).split())


def first_missing_line(expected: str, output: str) -> str | None:
    unread = map(normalized, output.splitlines())
    for line in expected.splitlines():
        pattern = ".*".join(map(re.escape, normalized(line).split("…")))
        if line not in ("", "…") and not any(re.fullmatch(pattern, actual) for actual in unread):
            return line
    return None


class Machine:
    """A temporary folder that stands for the paths of the manual, with the nodes started in it."""

    def __init__(self, program: Path, ports: Iterator[str], cleanup: ExitStack) -> None:
        self.folder = Path(cleanup.enter_context(tempfile.TemporaryDirectory()))
        self._ports = ports
        self._cleanup = cleanup
        (self.folder / "quorate").symlink_to(program)
        self._environment = {"PATH": f"{self.folder}:{os.environ['PATH']}", "NO_COLOR": "1"}
        self._replacements = {
            path: str(self.folder) for path in ("/backups", "/var/log/quorate", "/etc/quorate")
        }

    def start(self, options: str, directory: str = "quorate-data") -> None:
        """Starts a node. The first one stands for the hosts and the node address of the manual."""
        sql, http, peers = (next(self._ports) for _ in range(3))
        command = (
            f"exec quorate start --data-dir {directory} {self._localized(options)} "
            f"--sql-addr 127.0.0.1:{sql} --http-addr 127.0.0.1:{http} "
            f"--node-addr 127.0.0.1:{peers} --end-with-parent --log-level error >/dev/null"
        )
        node = subprocess.Popen(command, shell=True, cwd=self.folder, env=self._environment)
        self._cleanup.callback(node.wait)
        self._cleanup.callback(node.kill)
        self._replacements.setdefault("db1.example.com", f"localhost:{sql}")
        self._replacements.setdefault("db.example.com", f"localhost port={sql}")
        self._replacements.setdefault("127.0.0.1:7432", f"127.0.0.1:{peers}")
        self.prepare(f"quorate status --data-dir {directory} --wait {TIMEOUT_SECONDS}s")

    def prepare(self, script: str, standard_input: str = "") -> None:
        finished = subprocess.run(
            ["sh", "-ec", self._localized(script)],
            cwd=self.folder,
            env=self._environment,
            input=self._localized(standard_input),
            capture_output=True,
            text=True,
        )
        assert finished.returncode == 0, finished

    def follow(self, page: str, heading: str, *, is_repeatable: bool = False) -> None:
        """Runs a transcript. A repeatable one may wait for the node's background work."""
        transcript = blocks(page, heading, "console")[0]
        script = "".join(COMMAND.findall(transcript))
        expected = self._localized(COMMAND.sub("", transcript))
        deadline = time.monotonic() + (TIMEOUT_SECONDS if is_repeatable else 0)
        while missing := first_missing_line(expected, output := self._run_in_terminal(script)):
            assert time.monotonic() < deadline, f"{page}: `{missing}` is missing from:\n{output}"
            time.sleep(0.2)
        print(f"{page}: {heading}", flush=True)

    def _localized(self, text: str) -> str:
        pattern = "|".join(map(re.escape, self._replacements))
        return re.sub(pattern, lambda found: self._replacements[found[0]], text)

    def _run_in_terminal(self, script: str) -> str:
        """Without a terminal, several commands would print JSON."""
        screen, terminal = os.openpty()
        shell = subprocess.Popen(
            ["sh", "-c", self._localized(script)],
            cwd=self.folder,
            env=self._environment,
            stdin=subprocess.DEVNULL,
            stdout=terminal,
            stderr=terminal,
        )
        os.close(terminal)
        output = b""
        # Linux reports the end of a terminal's output as an error.
        with suppress(OSError):
            while chunk := os.read(screen, 4096):
                output += chunk
        os.close(screen)
        shell.wait()
        return output.decode()


def backup(machine: Machine) -> None:
    machine.start("--archive /backups/shop")
    machine.follow("monitoring.md", "Monitoring", is_repeatable=True)
    machine.follow("upgrades.md", "Upgrade a cluster")
    machine.follow("backup.md", "Turn backup on", is_repeatable=True)
    machine.prepare(
        "quorate sql -c 'CREATE TABLE orders (id int PRIMARY KEY)' "
        "-c 'INSERT INTO orders SELECT generate_series(1, 1000)'\n"
        "quorate backup create before-cleanup\n"
        "quorate sql -c 'DELETE FROM orders WHERE id > 10'"
    )
    machine.follow("backup.md", "Restore")
    machine.follow("backup.md", "Restore one table")
    machine.follow("recovery.md", "Checking data")


def security(machine: Machine) -> None:
    create_key = blocks("encryption.md", "Archive keys", "sh")[0].splitlines()[0]
    machine.prepare(f"{create_key}\ncp archive.key copy.key")
    machine.start(
        "--audit-log /var/log/quorate/audit.log --audit-role Auditor "
        "--archive /backups/shop --archive-key-file /etc/quorate/archive.key"
    )
    machine.follow("audit.md", "Audit log")
    machine.follow("protections.md", "Protections", is_repeatable=True)
    machine.follow("encryption.md", "Archive keys", is_repeatable=True)

    as_admin, as_owner = blocks("applications.md", "Create the database and roles", "sql")
    machine.prepare("cp quorate-data/certs/ca.crt . && quorate sql", as_admin)
    machine.prepare("quorate sql --user shop --password change-me --database shop", as_owner)
    machine.follow("applications.md", "Connect with verified TLS")

    write_rules = "cat >quorate-data/pg_hba.conf"
    machine.prepare(write_rules, blocks("authentication.md", "Access rules", "text")[0])
    machine.follow("authentication.md", "Access rules", is_repeatable=True)

    machine.prepare(blocks("tokens.md", "Without a provider", "sh")[0])
    machine.prepare(write_rules, blocks("tokens.md", "Without a provider", "text")[0])
    machine.prepare(
        "quorate sql -c 'GRANT CONNECT ON DATABASE shop TO app; SELECT pg_reload_conf()'"
    )
    machine.follow("tokens.md", "Without a provider", is_repeatable=True)


def standby(machine: Machine) -> None:
    machine.start("--insecure", "east")
    machine.start("--insecure --standby-of 127.0.0.1:7432", "west")
    machine.follow("standby.md", "Standby clusters", is_repeatable=True)


def main() -> None:
    program, ports = Path(sys.argv[1]).resolve(), iter(sys.argv[2:])
    for scenario in (backup, security, standby):
        with ExitStack() as cleanup:
            scenario(Machine(program, ports, cleanup))


if __name__ == "__main__":
    main()
