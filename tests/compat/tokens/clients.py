"""The clients under test. A login returns `system_user`, or the server's refusal."""

import http.client
import json
import os
import re
import subprocess
from collections.abc import Callable
from contextlib import ExitStack, closing
from itertools import count
from pathlib import Path
from typing import Any

import psycopg

import quorate
from nodes import ENVIRONMENT, PROGRAM, Node
from provider import Provider

WHO = "SELECT system_user"


def _start(command: list[str], **variables: str) -> subprocess.Popen[str]:
    pipe, joined = subprocess.PIPE, subprocess.STDOUT
    environment = ENVIRONMENT | variables
    return subprocess.Popen(
        command, env=environment, stdin=pipe, stdout=pipe, stderr=joined, text=True
    )


def _ask(process: subprocess.Popen[str], line: str) -> str:
    assert process.stdin and process.stdout
    print(line, file=process.stdin, flush=True)
    return process.stdout.readline().strip()


def _verdict(printed: str) -> str:
    return printed.rpartition("FATAL:")[2].strip()


def output(command: list[str], **variables: str) -> str:
    return _verdict(_start(command, **variables).communicate(timeout=120)[0])


class Clients:
    """The programs with pools run until `stack` closes, and read `token_file` for each login."""

    def __init__(self, stack: ExitStack, node: Node, provider: Provider, token_file: Path) -> None:
        self._node, self._provider, self.token_file = node, provider, token_file
        self._numbers = count(1)
        ca_file = node.data_dir / "certs" / "ca.crt"
        self._tls = f"sslmode=verify-full&sslrootcert={ca_file}"
        jdbc = f"jdbc:postgresql://{node.sql_addr}/postgres?user=app&{self._tls}"
        script = str(Path(__file__).with_name("token_client.js"))
        self._programs = {}
        for name, command in {
            "JDBC": ["java", "-XX:TieredStopAtLevel=1", "TokenClient", jdbc],
            "node-postgres": ["node", script, str(node.port), str(ca_file)],
            "Rust": [os.environ["RUST_TRANSFERS"], self.url("app")],
        }.items():
            self._programs[name] = stack.enter_context(_start(command, TOKEN_FILE=str(token_file)))
            stack.callback(self._programs[name].kill)
        pool = quorate.Pool(self.url("app"), password_callback=token_file.read_text)
        self._pool = stack.enter_context(pool)

    def url(self, role: str) -> str:
        return f"postgresql://{role}@{self._node.sql_addr}/postgres?{self._tls}"

    def _store(self, token: str) -> None:
        self.token_file.with_suffix(".new").write_text(token)
        self.token_file.with_suffix(".new").replace(self.token_file)

    def log_in(self, token: str) -> dict[str, str]:
        """Logs in with each client. The pools keep this token."""
        self._store(token)
        shell = [PROGRAM, "sql", self.url("app"), "--format", "csv", "-c", WHO]
        shell += ["--password-command", f"cat '{self.token_file}'"]
        try:
            with psycopg.connect(self.url("app"), password=token) as connection:
                by_psycopg = connection.execute(WHO).fetchall()[0][0]
        except psycopg.OperationalError as error:
            by_psycopg = _verdict(str(error))
        return {
            "psql": output([os.environ["PSQL"], "-XAtc", WHO, self.url("app")], PGPASSWORD=token),
            "psycopg": by_psycopg,
            "JDBC": _verdict(_ask(self._programs["JDBC"], "login")),
            "node-postgres": _verdict(_ask(self._programs["node-postgres"], "login")),
            "shell": output(shell).splitlines()[-1],
        }

    def commit_with_each_pool(self) -> list[int]:
        """Returns the numbers that the pools have added to the ledger."""
        numbers = [next(self._numbers) for _ in range(len(self._programs) + 1)]
        for (name, program), number in zip(self._programs.items(), numbers, strict=False):
            assert _ask(program, str(number)) == str(number), name
        self._pool.transaction(
            lambda db: db.execute("INSERT INTO ledger VALUES (%s)", numbers[-1:])
        )
        return numbers

    def _oauth_arguments(self) -> list[str]:
        url = f"{self.url('ann')}&oauth_issuer={self._provider.issuer}&oauth_client_id=psql"
        return ["-XAtc", WHO, url]

    def log_in_by_oauth(self, get_token: Callable[[str, str], str]) -> str:
        """Runs psql 18. `get_token` has the discovery URL and the scope that the server sent."""
        command = [os.environ["PSQL_18"], *self._oauth_arguments()]
        with _start(command, LD_PRELOAD=os.environ["OAUTH_HOOK"]) as psql:
            assert psql.stdout
            discovery, _, scope = psql.stdout.readline().strip().partition(" ")
            assert discovery.startswith(self._provider.issuer), scope
            return _verdict(psql.communicate(get_token(discovery, scope), timeout=120)[0])

    def log_in_by_libpq_flow(self, program: str) -> str:
        """Runs a psql 18 with libpq's own device flow, and approves its code."""
        # libpq takes another CA than the system's only in this mode, which prints its requests.
        variables = {"PGOAUTHDEBUG": "UNSAFE", "PGOAUTHCAFILE": str(self._provider.ca_file)}
        with _start([program, *self._oauth_arguments()], **variables) as psql:
            assert psql.stdout
            line = ""
            for line in psql.stdout:
                if prompt := re.match(r"Visit (\S+) and enter the code: (\S+)", line):
                    self._provider.approve(*prompt.groups())
            return _verdict(line)


class Console:
    """A signed-in tab of the web console."""

    def __init__(self, node: Node, token: str, role: str = "app") -> None:
        self._address, self._headers = node.http_addr, {"Content-Type": "application/json"}
        self._runs = 0
        self.answer = self._post("session", user=role, password=token)
        self._headers["Authorization"] = f"Bearer {self.answer.get('token')}"

    def _post(self, route: str, **fields: object) -> Any:
        body = json.dumps({"database": "postgres", **fields})
        with closing(http.client.HTTPConnection(self._address, timeout=120)) as connection:
            connection.request("POST", f"/console/api/{route}", body, self._headers)
            return json.load(connection.getresponse())

    def who(self) -> str:
        """Asks in the editor."""
        self._runs += 1
        run = {"number": self._runs, "key": 0}
        answer = self.answer if "error" in self.answer else self._post("sql", run=run, sql=WHO)
        if "error" in answer:
            return str(answer["error"]["message"])
        return str(answer["ok"]["results"][0]["rows"][0][0])
