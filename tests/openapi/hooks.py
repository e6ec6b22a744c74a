"""Gives the requests of schemathesis real nodes and sessions, so that it also checks successful answers.

Only valid values are replaced, so an invalid request stays invalid.
"""

import atexit
import base64
import itertools
import json
import os
import re
from pathlib import Path
from urllib.request import Request, urlopen

import schemathesis

URL, TOKEN = os.environ["CELL_URL"], os.environ["CELL_TOKEN"]
CONSUL_URL = "http://" + os.environ["CONSUL_ADDRESS"]
LONGEST_MS = 60_000
ACL = {"read": "", "write": "", "change_acl": ""}
INSTANCE = {"address": "127.0.0.1", "port": 1, "zone": "a", "tags": ["b"], "check": {"kind": "tcp"}}
TRANSACTION = {
    "then": [
        {"set": {"path": "/changed/file", "contents": "a"}},
        {"increment": {"path": "/changed/counter"}},
        {"set_acl": {"path": "/changed/file", "acl": ACL}},
        {"delete": {"path": "/changed/file"}},
    ]
}

numbers = itertools.count(1)
called, succeeded = set(), set()


def ask(method, path, body=None, session=None, api="v1", url=URL):
    headers = {"Authorization": f"Bearer {TOKEN}", "Bramah-Timeout": str(LONGEST_MS)}
    if session:
        headers["Bramah-Session"] = session
    data = body and json.dumps(body).encode()
    with urlopen(Request(f"{url}/{api}/{path}", data, headers, method=method), timeout=120) as response:
        return json.load(response)


def open_session(numbered=False):
    return ask("POST", f"sessions?lease_ms={LONGEST_MS}&numbered={json.dumps(numbered)}")["session"]


def operation_id(case):
    return case.operation.definition.raw["operationId"]


def is_valid(case, values, name):
    parameters = case.operation.definition.raw["parameters"]
    patterns = {parameter["name"]: parameter["schema"].get("pattern", ".*") for parameter in parameters}
    return isinstance(values.get(name), str) and re.fullmatch(patterns[name], values[name])


def use_session(case, name):
    """Also removes headers that exclude each other, which OpenAPI cannot express."""
    headers = case.headers
    for header in ["If-Match", "If-None-Match", "Bramah-Confirmed"]:
        if is_valid(case, headers, header):
            del headers[header]
    if is_valid(case, headers, "Idempotency-Key"):
        headers["Idempotency-Key"] = name
        if "Bramah-Call" in headers:
            del headers["Idempotency-Key"]
    if is_valid(case, headers, "Bramah-Call"):
        headers["Bramah-Call"] = "1"
    if is_valid(case, headers, "Bramah-Session"):
        headers["Bramah-Session"] = open_session(numbered="Bramah-Call" in headers)


def use_node(case, name):
    """Each request gets its own node, so that none depends on earlier ones."""
    for placeholder in case.path_parameters:
        if is_valid(case, case.path_parameters, placeholder):
            case.path_parameters[placeholder] = name
    match operation_id(case):
        case "read_file" | "delete_file" | "delete_node" | "stat" | "read_acl" | "set_acl":
            ask("PUT", f"files/{name}", "contents")
        case "read_counter" | "delete_counter" | "increment" | "reset_counter":
            ask("POST", f"counters/{name}")
        case "delete_directory" | "read_quota" | "set_quota":
            ask("PUT", f"directories/{name}")
        case "list_directory" | "read_tree":
            ask("PUT", f"files/{name}/file")
            ask("POST", f"counters/{name}/counter")
        case "list_locks" | "observe":
            ask("POST", f"elections/{name}", "leader", open_session())
        case "release" | "resign" if is_valid(case, case.query, "sequencer"):
            case.query["sequencer"] = f"/{name}#x1.1"
        case "list_keys" | "read_key":
            key = base64.b64encode(name.encode()).decode()
            ask("POST", "kv/put", {"key": key, "value": key}, api="v3")
            if operation_id(case) == "read_key" and is_valid(case, case.query, "key"):
                case.query["key"] = name
        case "read_consul_key" if is_valid(case, case.query, "key"):
            ask("PUT", f"kv/{name}", "value", url=CONSUL_URL)
            case.query["key"] = name
        case "list_services" | "look_up" | "deregister":
            ask("PUT", f"services/{name}/{name}", INSTANCE)
        case "show_route_table":
            ask("PUT", f"files/routes/{name}?parents=true")


def use_body(case, name):
    match operation_id(case):
        case "commit":
            case.body = TRANSACTION
        case "register":
            case.body = INSTANCE
        case "check_sequencer":
            case.body = {"sequencer": ask("POST", f"locks/{name}", session=open_session())["sequencer"]}
        case "enable_groups":
            ask("PUT", "files/acl/admins?parents=true", "admin")
            protected = {"path": "/acl/admins", "acl": ACL | {"write": "admins"}}
            ask("POST", "transactions", {"then": [{"set_acl": protected}]})
        case "revoke_token":
            case.body = {"token": "0" * 32}


@schemathesis.hook
def before_call(context, case, kwargs):
    # A short timeout would end in status 504.
    if is_valid(case, case.headers, "Bramah-Timeout"):
        case.headers["Bramah-Timeout"] = str(LONGEST_MS)
    wait = str(case.query.get("wait_ms"))
    if wait.isdecimal() and 1 < int(wait) <= LONGEST_MS:
        case.query["wait_ms"] = 1
    # Earlier sessions may have expired, and ending one waits for its lease.
    lease_ms = {"show_session": LONGEST_MS, "expire_session": 1000}.get(operation_id(case))
    if lease_ms and case.meta.generation.mode.is_positive and operation_id(case) not in succeeded:
        case.path_parameters["id"] = ask("POST", f"sessions?lease_ms={lease_ms}")["id"]
    elif lease_ms and re.fullmatch(r"[1-9][0-9]{0,5}", str(case.path_parameters.get("id"))):
        case.path_parameters["id"] = 10**9
    # A quota on all keys would refuse those that other requests need.
    is_quota = operation_id(case) == "set_prefix_quota" and isinstance(case.body, dict)
    if is_quota and case.body.get("prefix") == "":
        case.body["prefix"] = "limited/"
    # The fuzzing phase keeps its random names and sessions.
    if case.meta.phase.name == "coverage":
        name = f"node-{next(numbers)}"
        if case.meta.generation.mode.is_positive and operation_id(case) not in succeeded:
            use_body(case, name)
        use_session(case, name)
        use_node(case, name)


@schemathesis.hook
def after_call(context, case, response):
    called.add(operation_id(case))
    if response.status_code == 200:
        succeeded.add(operation_id(case))


@schemathesis.hook
def filter_case(context, case):
    """OpenAPI has no format for unsigned integers, so the server accepts more than the description promises."""
    values = [value for part in (case.query, case.body) if isinstance(part, dict) for value in part.values()]
    return not any(str(value) == str(2**63) for value in values)


@atexit.register
def report():
    Path("never-succeeded.txt").write_text("\n".join(sorted(called - succeeded)))
