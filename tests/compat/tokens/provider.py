"""Starts npm's oidc-provider, and gets its tokens as an application and as a person do."""

import json
import re
import ssl
import subprocess
import urllib.parse
import urllib.request
from base64 import b64encode
from pathlib import Path
from typing import Any

from nodes import free_port

SCOPE = "openid sql"
DEVICE_GRANT = "urn:ietf:params:oauth:grant-type:device_code"


class Provider:
    def __init__(self, folder: Path) -> None:
        self._folder, self._port = folder, free_port()
        self._process: subprocess.Popen[str] | None = None
        self.issuer = f"https://127.0.0.1:{self._port}"
        self.ca_file = folder / "ca.crt"
        request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2"
        for options in [
            "-subj /CN=authority -keyout ca.key -out ca.crt -addext keyUsage=keyCertSign",
            "-subj /CN=provider -keyout server.key -out server.crt -CA ca.crt -CAkey ca.key "
            "-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE",
        ]:
            command = f"{request} {options}".split()
            subprocess.run(command, cwd=folder, check=True, capture_output=True)
        self._tls = ssl.create_default_context(cafile=self.ca_file)

    def start(self, *algorithms: str) -> None:
        """Restarts it with a key for each algorithm. The last one signs."""
        self.stop()
        script = Path(__file__).with_name("provider.js")
        command = ["node", str(script), str(self._port), str(self._folder), *algorithms]
        pipe = subprocess.PIPE
        self._process = subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True)
        assert self._process.stdout and "listening\n" in self._process.stdout

    def stop(self) -> None:
        if self._process:
            self._process.kill()
            self._process.communicate()
        self._process = None

    def _browser(self) -> urllib.request.OpenerDirector:
        return urllib.request.build_opener(
            urllib.request.ProxyHandler({}),
            urllib.request.HTTPSHandler(context=self._tls),
            urllib.request.HTTPCookieProcessor(),
        )

    def _call(self, url: str, headers: dict[str, str] | None = None, **form: str) -> Any:
        request = urllib.request.Request(url, _encode(form), headers or {})
        with self._browser().open(request, timeout=60) as response:
            return json.load(response)

    def token(self, kind: str = "valid") -> str:
        """Returns a token of the application `app`. provider.js lists the kinds."""
        secret = {"Authorization": f"Basic {b64encode(b'app:test').decode()}"}
        form = {"grant_type": "client_credentials", "scope": "sql", "resource": f"urn:test:{kind}"}
        return str(self._call(f"{self.issuer}/token", secret, **form)["access_token"])

    def device_flow(self, discovery: str, scope: str, kind: str = "valid") -> str:
        """Returns a token of `ann`, as RFC 8628 says."""
        urls = self._call(discovery)
        form = {"client_id": "psql", "resource": f"urn:test:{kind}"}
        codes = self._call(urls["device_authorization_endpoint"], scope=scope, **form)
        self.approve(codes["verification_uri"], codes["user_code"])
        form |= {"grant_type": DEVICE_GRANT, "device_code": codes["device_code"]}
        return str(self._call(urls["token_endpoint"], **form)["access_token"])

    def approve(self, url: str, user_code: str) -> None:
        """Fills in the provider's pages as `ann`: the code, its confirmation, login and consent."""
        browser = self._browser()
        page = browser.open(url, timeout=60).read().decode()
        for entries in [{"user_code": user_code}, {}, {"login": "ann", "password": "any"}, {}]:
            hidden = dict(re.findall(r'type="hidden" name="(\w+)" value="([^"]*)"', page))
            action = re.findall(r'<form [^>]*action="([^"]*)"', page)[0]
            page = browser.open(action, _encode(hidden | entries), timeout=60).read().decode()
        assert "Sign-in Success" in page, page


def _encode(form: dict[str, str]) -> bytes | None:
    return urllib.parse.urlencode(form).encode() or None
