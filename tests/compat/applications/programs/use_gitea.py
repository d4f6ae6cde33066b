"""Gitea: eight clients add issues and comments to one repository through its API."""

import os
from pathlib import Path

from script import (
    DATABASE,
    PORT,
    TOOLS,
    free_port,
    in_threads,
    print_version,
    request,
    run,
    run_children_unprivileged,
    serving,
)

CLIENTS = 8
ROUNDS = 5

port = free_port()
api = f"http://127.0.0.1:{port}/api/v1"
repository = f"{api}/repos/owner/project"
CONFIG = f"""
[server]
HTTP_ADDR = 127.0.0.1
HTTP_PORT = {port}
DISABLE_SSH = true
OFFLINE_MODE = true
[database]
DB_TYPE = postgres
HOST = 127.0.0.1:{PORT}
NAME = {DATABASE}
USER = admin
[security]
INSTALL_LOCK = true
[cron.update_checker]
ENABLED = false
[log]
LEVEL = Warn
"""


def client(number: int) -> None:
    for index in range(ROUNDS):
        request("POST", f"{repository}/issues", {"title": f"issue {number}.{index}"}, token)
        request("POST", f"{repository}/issues/1/comments", {"body": f"{number}.{index}"}, token)


run_children_unprivileged()
os.environ["PATH"] = f"{TOOLS[0]}:{os.environ['PATH']}"
gitea = ["gitea", "--work-path", Path.cwd(), "--config", Path.cwd() / "app.ini"]
print_version(run("gitea", "--version").split()[2])
# Gitea adds its secrets to the file, so its user must own it.
Path("template.ini").write_text(CONFIG)
run("cp", "template.ini", "app.ini")
with serving(port, *gitea, "web"):
    users = [*gitea, "admin", "user"]
    account = ["--username", "owner", "--email", "owner@example.com", "--random-password"]
    run(*users, "create", *account, "--must-change-password=false")
    token = run(*users, "generate-access-token", "-u", "owner", "--raw").split()[-1]
    request("POST", f"{api}/user/repos", {"name": "project"}, token)
    in_threads(CLIENTS, client)
    issues = request("GET", f"{repository}/issues?limit=50", token=token)
    assert sorted(issue["number"] for issue in issues) == list(range(1, CLIENTS * ROUNDS + 1))
    comments = request("GET", f"{repository}/issues/1/comments", token=token)
    assert len({comment["body"] for comment in comments}) == CLIENTS * ROUNDS, comments
