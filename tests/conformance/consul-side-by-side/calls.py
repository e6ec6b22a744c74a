"""Random calls. They use few names, so that they often meet what earlier ones have left."""

from base64 import b64encode
from random import Random
from secrets import token_hex
from typing import Any

from server import Call

PLAIN_KEYS = ["a", "a/", "a/b", "a/b/c", "a-b", "B", "ä ö"]
LOCKS = ["a/lock", "lock"]
# The only key that gets both locks and plain puts, and so may differ in its LockIndex.
MIXED = "mixed"
PREFIXES = ["", "", "a", "a/", "a/b", "l", "none"]
VERBS = ["set", "cas", "lock", "unlock", "get", "get-tree", "delete", "delete-tree", "delete-cas"]
GUARDS = ["check-index", "check-session", "check-not-exists"]
NO_SESSION = "00000000-1111-2222-3333-444444444444"

SERVICES = ["web", "web", "db", "My_Svc"]
INSTANCES = ["web", "web-1", "db", "pg/a:1"]
NODES = ["a-host", "a.b"]
CHECKS = ["disk", "alive"]
TAGS = ["blue", "v1.2", "Path=/a b"]
ADDRESSES = ["127.0.0.5", "127.0.0.6", "::1", "host.example"]
STATUSES = ["passing", "passing", "warning", "critical"]


class Calls(Random):
    """The calls of one round. `state` has the oracle's latest answers, by route."""

    def __init__(self, seed: int, version: str) -> None:
        super().__init__(str(seed))
        self.version = version
        # Lock-delays outlive their keys, and so a round.
        self.folder = f"k{token_hex(3)}/"
        self.state: dict[str, Any] = {}

    def one(self, *values: Any) -> Any:
        return self.choice(values)

    def some(self, **fields: Any) -> dict[str, Any]:
        return {name: value for name, value in fields.items() if self.random() < 0.5}

    def options(self, *options: str) -> str:
        return "?" + "&".join(option for option in options if self.random() < 0.25)

    def mostly(self, existing: Any, others: list[str]) -> str:
        return self.choice(sorted(existing) if existing and self.random() < 0.9 else others)

    # Keys and sessions

    def session(self) -> str:
        return self.mostly([row["ID"] for row in self.state["session/list"]], [NO_SESSION])

    def operation(self, verb: str) -> dict[str, Any]:
        """In the form of a transaction, but with a plain value."""
        names = [*PLAIN_KEYS, *LOCKS, MIXED]
        if verb in ("set", "cas"):
            names = [*PLAIN_KEYS, MIXED]
        elif verb in ("lock", "unlock", "check-session"):
            names = [*LOCKS, MIXED]
        key = self.folder + self.choice(PREFIXES if verb.endswith("tree") else names)
        fields = {"Verb": verb, "Key": key}
        if verb in ("set", "cas", "lock", "unlock"):
            fields["Value"] = f"v{self.random()}" if key.endswith(MIXED) else self.one("", "x", "x", "é\0\n")
            fields |= self.some(Flags=self.one(0, 7, 2**64 - 1))
        if verb in ("cas", "delete-cas", "check-index"):
            fields["Index"] = self.one(f"<index:{key}>", f"<index:{key}>", 0, 2**60)
        if verb in ("lock", "unlock", "check-session"):
            fields["Session"] = self.session()
        return fields

    def write_key(self) -> Call:
        verb = self.one(*["set", "cas", "lock", "unlock"] * 3, "delete", "delete-cas", "delete-tree")
        fields = self.operation(verb)
        names = {"Flags": "flags", "Index": "cas", "Session": "acquire" if verb == "lock" else "release"}
        query = "&".join(f"{names[field]}={fields[field]}" for field in fields if field in names)
        rest = f"{fields['Key']}?{'recurse' if verb == 'delete-tree' else query}"
        return Call("PUT" if "Value" in fields else "DELETE", "kv/", rest, fields.get("Value"))

    def read_key(self) -> Call:
        key, prefix = self.operation("get")["Key"], self.operation("get-tree")["Key"]
        listing = self.one("?recurse", "?keys", "?keys&separator=/", "?keys&separator=b", "?keys&recurse")
        return Call(
            "GET", "kv/", self.one(key + self.options("raw", "consistent", "dc=dc1"), prefix + listing)
        )

    def transaction(self) -> Call:
        operations = [
            self.operation(self.one("set", *VERBS, *GUARDS)) for _ in range(self.one(1, 1, 2, 3, 5))
        ]
        for fields in operations:
            if "Value" in fields:
                # Consul 1.7 reports an index that it does not store, if a write changes nothing.
                value = f"v{self.random()}" if self.version.startswith("1.7.") else fields["Value"]
                fields["Value"] = b64encode(value.encode()).decode()
        return Call("PUT", "txn", body=[{"KV": fields} for fields in operations])

    def use_session(self) -> Call:
        # No time runs out within a round.
        fields = self.some(Name="job", TTL=self.one("600s", "1h"), Behavior=self.one("release", "delete"))
        fields["LockDelay"] = self.one("0s", "0s", "60s", 60)
        bound = self.one(
            {"Checks": ["serfHealth", self.check()]},
            {"NodeChecks": self.one([], [self.check()])},
            {"ServiceChecks": [{"ID": self.check()}]},
            {"Node": self.choice(NODES), "NodeChecks": self.one([], CHECKS[:1])},
        )
        return self.choice(
            [
                Call("PUT", "session/create", body=fields),
                Call("PUT", "session/create", body=fields | bound),
                Call("PUT", self.one("session/destroy/", "session/renew/"), self.session()),
                self.one(
                    Call("GET", "session/info/", self.session()), Call("GET", "session/node/", self.node())
                ),
            ]
        )

    # The agent and the catalog

    def node(self) -> str:
        return self.choice(["<node>", *NODES])

    def instance(self) -> str:
        return self.mostly(self.state["agent/services"], INSTANCES)

    def check(self) -> str:
        return self.mostly([name for name in self.state["agent/checks"] if name[0] != "_"], CHECKS)

    def service(self, node: str, name_field: str) -> dict[str, Any]:
        fields = {name_field: self.choice(SERVICES)} | self.some(
            ID=self.choice(INSTANCES),
            Address=self.choice(ADDRESSES),
            Port=self.one(80, 8080),
            Tags=self.sample(TAGS, self.randint(0, 3)),
            Meta=self.some(version="1", Key_2="a b"),
            Weights={"Passing": self.one(1, 5), "Warning": self.one(0, 2)},
        )
        # Consul's checks would go on showing the old name and tags of their service, and Bramah's the new.
        instance = fields.get("ID", fields[name_field])
        for check in self.state["health/state/"]:
            if (check["Node"], check["ServiceID"]) == (node, instance):
                fields |= {"ID": instance, name_field: check["ServiceName"], "Tags": check["ServiceTags"]}
        return fields

    def ttl(self) -> dict[str, Any]:
        return {"TTL": "10m"} | self.some(Status=self.choice(STATUSES), Name="named", Notes="a note")

    def register_service(self) -> Call:
        checks = self.one({}, {"Check": self.ttl()}, {"Checks": [self.ttl() for _ in range(self.one(1, 2))]})
        fields = self.service("<node>", self.one("Name", "name")) | checks
        # Replacing the checks would also end maintenance at Consul, but not at Bramah.
        has_maintenance = any(name.startswith("_service") for name in self.state["agent/checks"])
        query = "" if has_maintenance else self.options("replace-existing-checks=true")
        return Call("PUT", "agent/service/register", query, fields)

    def change_agent(self) -> Call:
        check = self.ttl() | {"Name": self.choice(CHECKS)} | self.some(ID="disk", ServiceID=self.instance())
        switch = self.one("?enable=true", "?enable=true&reason=new disk", "?enable=false", "?enable=false")
        return self.choice(
            [
                Call("PUT", "agent/check/register", body=check),
                Call("PUT", "agent/check/deregister/", self.check()),
                Call("PUT", "agent/service/deregister/", self.instance()),
                Call("PUT", "agent/service/maintenance/", self.instance() + switch),
                Call("PUT", "agent/maintenance", switch),
            ]
        )

    def heartbeat(self) -> Call:
        check, status = self.check(), self.choice(STATUSES)
        # New output without a new status reaches the catalog only after minutes.
        old = self.state["agent/checks"].get(check, {})
        output = old["Output"] if old.get("Status") == status else self.one("", f"is {status}")
        verb = {"passing": "pass", "warning": "warn", "critical": "fail"}[status]
        return self.choice(
            [
                Call("PUT", f"agent/check/{verb}/", f"{check}?note={output}"),
                Call("PUT", "agent/check/update/", check, {"Status": status, "Output": output}),
            ]
        )

    def read_agent(self) -> Call:
        text = self.options("format=text")
        return self.choice(
            [
                Call("GET", "agent/service/", self.instance()),
                Call("GET", "agent/health/service/id/", self.instance() + text),
                Call("GET", "agent/health/service/name/", self.choice(SERVICES) + text),
            ]
        )

    def change_catalog(self) -> Call:
        fields: dict[str, Any] = {"Node": self.choice(NODES)}
        if self.random() < 0.25:
            part = self.one({}, {"ServiceID": self.choice(INSTANCES)}, {"CheckID": self.choice(CHECKS)})
            return Call("PUT", "catalog/deregister", body=fields | part)
        service = self.service(fields["Node"], "Service")
        owner = service.get("ID", service["Service"])
        check = {"Name": self.choice(CHECKS)} | self.some(
            Status=self.choice(STATUSES), Output="seen", ServiceID=owner
        )
        fields |= {"Address": self.choice(ADDRESSES)} | self.one({}, {"Check": check}, {"Checks": [check]})
        fields |= self.some(
            Service=service,
            NodeMeta={"rack": self.one("1", "2")},
            TaggedAddresses={"wan": "127.0.0.7"},
            SkipNodeUpdate=self.one(True, False),
        )
        return Call("PUT", "catalog/register", body=fields)

    def read_catalog(self) -> Call:
        service, rack = self.one(*SERVICES, "WEB"), self.options("node-meta=rack:1")
        narrowed = self.options(
            "tag=" + self.one(*TAGS, "BLUE"), self.one("tag=blue", "node-meta=rack:1"), "passing"
        )
        return self.choice(
            [
                Call("GET", self.one("catalog/datacenters", "catalog/nodes", "catalog/services"), rack),
                Call("GET", self.one("catalog/node/", "catalog/node-services/", "health/node/"), self.node()),
                Call("GET", "catalog/service/", service + narrowed),
                Call("GET", "health/service/", service + narrowed),
                Call("GET", self.one("health/checks/", "health/checks/", "health/connect/"), service + rack),
                Call("GET", "health/state/", self.one("any", *STATUSES) + rack),
            ]
        )

    def resolve(self) -> Call:
        service, tag = self.choice(SERVICES), self.one("", "", "blue.", "v1.2.")
        names = [f"{tag}{service}.service", f"_{service}._{self.one('tcp', 'blue')}.service"]
        kind, name = self.choice(
            [
                *((kind, name) for kind in ("A ", "AAAA ", "SRV ") for name in names),
                (self.one("A ", "AAAA "), f"{self.node()}.node"),
                ("A ", "7f000005.addr"),
            ]
        )
        return Call("DNS", kind, name + self.one(".consul", ".dc1.consul"))

    def mistake(self) -> Call:
        key = self.folder + "a"
        bodies: dict[str, list[Any]] = {
            "txn": [{}, [], [{"KV": {"Verb": "get", "Key": key}}] * 129],
            "session/create": [{"TTL": "25h"}, {"TTL": "soon"}, {"Behavior": "keep"}, {"Node": "none"}],
            "agent/service/register": [{}, {"Name": "web", "Port": "80"}, {"Name": "web", "Address": "::"}],
            "agent/check/register": [{"TTL": "1m"}, {"Name": "disk"}, {"Name": "disk", "TTL": "soon"}],
            "agent/check/update/disk": [{"Status": "fine"}],
            "catalog/register": [
                {},
                {"Node": "a.b"},
                {"Node": "a.b", "Address": "::1", "Service": {"ID": "a"}},
            ],
            "catalog/deregister": [{}],
        }
        for wrong in ({"Verb": "guess"}, {"Key": ""}, {"Value": "?"}, {"Verb": "lock"}):
            bodies["txn"].append([{"KV": {"Verb": "set", "Key": key} | wrong}])
        for part in (
            {"Weights": {"Passing": 0}},
            {"Meta": {"a b": ""}},
            {"Check": {"TTL": "1m", "Status": "?"}},
        ):
            bodies["agent/service/register"].append({"Name": "web", **part})
        nameless = [
            "kv/",
            "session/info/",
            "catalog/service/",
            "catalog/node/",
            "health/service/",
            "health/state/",
        ]
        return self.choice(
            [
                *(Call("PUT", route, body=body) for route in bodies for body in [*bodies[route], "{"]),
                *(Call("GET", route) for route in [*bodies, *nameless]),
                *(
                    Call("GET", "kv/", f"{key}?{it}")
                    for it in ("index=a", "wait=1", "stale&consistent", "dc=far")
                ),
                *(Call("PUT", "kv/", f"{key}?{it}") for it in ("flags=-1", "cas=a", "cas=0&acquire=a")),
                *(Call("PUT", "agent/maintenance", query) for query in ("", "?enable=a")),
                *(Call(method, "kv/") for method in ("PUT", "DELETE", "POST")),
                Call("DELETE", "kv/", key + "?recurse&cas=1"),
                Call("GET", "health/service/", "web?passing=a"),
            ]
        )

    def next(self, topic: str, has_dns: bool) -> Call:
        keys = [self.write_key, self.write_key, self.read_key, self.transaction]
        agent = [self.register_service, self.change_agent, self.heartbeat, self.read_agent]
        reads = [self.read_catalog] * 3 + [self.resolve] * has_dns
        catalog = [self.change_catalog] * 2
        kinds = {
            "keys": keys,
            "agent": agent + reads,
            "catalog": catalog + reads,
            "all": keys + agent + catalog + reads,
        }
        return self.mistake() if self.random() < 0.07 else self.choice([*kinds[topic], self.use_session])()
