"""Calls one server, and hides what is its own: the name of its node, its ids and the values of its indexes.

Calls and answers have placeholders for these: `<node>`, `<session-1>`, and `<index:KEY>` for a ModifyIndex.
"""

import json
import re
from dataclasses import dataclass
from http.client import HTTPConnection
from typing import Any
from urllib.parse import quote

import dns

Answer = dict[str, Any]


@dataclass(frozen=True)
class Call:
    method: str
    """One of HTTP, or DNS, whose routes are the types of records."""
    route: str
    rest: str = ""
    body: Any = None

    @property
    def kind(self) -> str:
        return f"{self.method} {self.route}".strip()

    @property
    def text(self) -> str:
        return json.dumps(self.body) if isinstance(self.body, dict | list) else self.body or ""

    def __str__(self) -> str:
        body = "" if self.body is None else json.dumps(self.body)
        return f"{self.method} {self.route}{self.rest} {body:.1000}".strip()


class Server:
    def __init__(self, url: str, dns_address: str | None) -> None:
        self.connection = HTTPConnection(url.removeprefix("http://").rstrip("/"), timeout=60)
        self.dns_address = dns_address
        config = self.get("agent/self")["Config"]
        self.node: str = config["NodeName"]
        self.version: str = config["Version"]
        self.sessions: dict[str, str] = {}
        self.row_indexes: dict[str, list[int]] = {}
        self.last_reads: dict[str, tuple[int, Any]] = {}

    def send(self, method: str, path: str, body: str = "") -> tuple[int, str, str | None]:
        self.connection.request(method, "/v1/" + quote(path, safe="/?&=:"), body.encode())
        response = self.connection.getresponse()
        return response.status, response.read().decode(), response.getheader("X-Consul-Index")

    def get(self, path: str) -> Any:
        status, text, _ = self.send("GET", path)
        return json.loads(text) if status == 200 else []

    def erase(self) -> None:
        for session in self.get("session/list"):
            self.send("PUT", "session/destroy/" + session["ID"])
        self.send("DELETE", "kv/?recurse")
        for kind in ("service", "check"):
            for name in self.get(f"agent/{kind}s"):
                self.send("PUT", f"agent/{kind}/deregister/{name}")
        for node in self.get("catalog/nodes"):
            if node["Node"] != self.node:
                self.send("PUT", "catalog/deregister", json.dumps({"Node": node["Node"]}))
        self.sessions.clear()
        self.row_indexes.clear()

    def ask(self, call: Call) -> Answer:
        rest = self.filled(call.rest)
        if call.method == "DNS" and self.dns_address:
            return dict(json.loads(self.masked(json.dumps(dns.ask(self.dns_address, call.route, rest)))))
        status, text, index = self.send(call.method, call.route + rest, self.filled(call.text))
        if call.route == "session/create" and status == 200:
            self.sessions[f"<session-{len(self.sessions) + 1}>"] = json.loads(text)["ID"]
        try:
            body = json.loads(self.masked(text), object_hook=self.comparable)
        except ValueError:
            body = self.masked(text).strip()
        if call.route == "catalog/services" and status == 200:
            body = {service: sorted(tags) for service, tags in body.items()}
        # 429 and 503 tell the health of a service.
        part = "refusal" if status not in (200, 429, 503) and isinstance(body, str) and body else "body"
        return {"status": status, part: body, "index": index and self.judged(call, int(index), body)}

    def filled(self, text: str) -> str:
        def index(found: re.Match[str]) -> str:
            return next((str(row["ModifyIndex"]) for row in self.get("kv/" + found[1])), "0")

        for name, value in {"<node>": self.node, **self.sessions}.items():
            text = text.replace(name, value)
        return re.sub(r'"?<index:(.*?)>"?', index, text)

    def masked(self, text: str) -> str:
        for name, value in self.sessions.items():
            text = text.replace(value, name)
        text = re.sub(r"index \d+ != \d+", "index <one> != <other>", text)
        return re.sub(rf"""(?<=["' ]){re.escape(self.node)}(?=["'.\\])""", "<node>", text)

    def comparable(self, row: dict[str, Any]) -> dict[str, Any]:
        """Numbers the indexes of each key, so that they must move at the same calls. Others must be set."""
        for field in ("CreateIndex", "ModifyIndex"):
            if row.get(field) and "Key" in row:
                seen = self.row_indexes.setdefault(row["Key"], [])
                if row[field] not in seen:
                    seen.append(row[field])
                row[field] = f"<index-{seen.index(row[field]) + 1}>"
            elif row.get(field):
                row[field] = "<index>"
        if row.get("Service") == "consul":
            row |= {"Port": "<port>", "Meta": "<versions>"}
        # Bramah shows the old field Checks of a session in NodeChecks.
        if "NodeChecks" in row and "Checks" in row:
            row["NodeChecks"] = sorted({*(row["NodeChecks"] or []), *row.pop("Checks")})
        if row.get("ContentHash"):
            row["ContentHash"] = "<hash>"
        if row.get("Node") == "<node>" and "Address" in row and row.get("ID"):
            row["ID"] = "<node-id>"
        return row

    def judged(self, call: Call, index: int, body: Any) -> str:
        """Whether a blocking query could rely on this index, after the last answer to the same read."""
        path = call.route + self.filled(call.rest)
        before, old = self.last_reads.get(path, (0, None))
        self.last_reads[path] = index, body
        if call.method != "GET" or index > before or (index == before and body == old):
            return "sound"
        return "fell" if index < before else "stayed, although the answer changed"
