"""Synapse: four users talk in one room of a homeserver that does not federate."""

import json
import sys
from importlib.metadata import version
from pathlib import Path

from script import DATABASE, PORT, free_port, in_threads, print_version, request, run, serving

USERS = 4
MESSAGES_PER_USER = 10
UNLIMITED = {"per_second": 1000, "burst_count": 1000}

port = free_port()
api = f"http://127.0.0.1:{port}/_matrix/client/v3"
listener = {"type": "http", "bind_addresses": ["127.0.0.1"], "port": port}
config = {
    "server_name": "localhost",
    "listeners": [listener | {"resources": [{"names": ["client"]}]}],
    "database": {
        "name": "psycopg2",
        "args": {"host": "127.0.0.1", "port": PORT, "user": "admin", "dbname": DATABASE},
    },
    "report_stats": False,
    "trusted_key_servers": [],
    "federation_domain_whitelist": [],
    "signing_key_path": "signing.key",
    "macaroon_secret_key": "test",
    "enable_registration": True,
    "enable_registration_without_verification": True,
    "bcrypt_rounds": 4,
    "rc_message": UNLIMITED,
    "rc_registration": UNLIMITED,
}


def register(number: int) -> str:
    user = {"username": f"user{number}", "password": "test", "auth": {"type": "m.login.dummy"}}
    return request("POST", f"{api}/register", user)["access_token"]


def talk(number: int) -> None:
    token = tokens[number]
    request("POST", f"{api}/join/{room}", {}, token)
    for index in range(MESSAGES_PER_USER):
        message = {"msgtype": "m.text", "body": f"greetings from user{number}, part {index}"}
        request("PUT", f"{api}/rooms/{room}/send/m.room.message/{index}", message, token)


def read(number: int) -> None:
    token = tokens[number]
    assert room in request("GET", f"{api}/sync", token=token)["rooms"]["join"]
    events = request("GET", f"{api}/rooms/{room}/messages?dir=b&limit=100", token=token)["chunk"]
    bodies = {event["content"]["body"] for event in events if event["type"] == "m.room.message"}
    assert len(bodies) == USERS * MESSAGES_PER_USER, bodies
    search = {"search_categories": {"room_events": {"search_term": f"user{number}"}}}
    found = request("POST", f"{api}/search", search, token)["search_categories"]["room_events"]
    assert found["count"] == MESSAGES_PER_USER, found


print_version(version("matrix-synapse"))
Path("homeserver.yaml").write_text(json.dumps(config))
homeserver = [sys.executable, "-m", "synapse.app.homeserver", "--config-path", "homeserver.yaml"]
run(*homeserver, "--generate-keys")
with serving(port, *homeserver):
    tokens = in_threads(USERS, register)
    room = request("POST", f"{api}/createRoom", {"preset": "public_chat"}, tokens[0])["room_id"]
    in_threads(USERS, talk)
    in_threads(USERS, read)
