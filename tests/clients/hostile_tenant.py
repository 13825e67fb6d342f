"""An operator of the tenant `finance` takes all that it can of the admin API of one node.

For `seconds` it calls every operation of the OpenAPI document. Then it uses up each budget, and checks that the
administrators with the tokens `others` are still served. No response may contain a word of `hidden`.
"""

import collections
import http.client
import json
import random
import re
import ssl
import time
from concurrent.futures import ThreadPoolExecutor

from client import ARGS, check, check_equal, report

TLS = ssl.create_default_context(cafile=ARGS["ca"])
TLS.check_hostname = False
OWN = "finance.own"
LONG_QUERY = "path=" + "%01" * 1000
# The documented shares of one tenant.
FOLLOWERS = 4
REQUESTS = 16
CONNECTIONS = 64


class Client:
    def __init__(self, token=ARGS["token"]):
        self.token = token
        self.connection = http.client.HTTPSConnection(ARGS["host"], ARGS["port"], context=TLS, timeout=120)

    def start(self, method, path, body=None, **headers):
        headers.update({"Authorization": "Bearer " + self.token, "Content-Type": "application/json"})
        target = path if path.startswith("/") else "/api/v1/" + path
        self.connection.request(method, target, None if body is None else json.dumps(body), headers)

    def send(self, method, path, body=None):
        """Returns the status and the body. A stream is left open, and only its first part is read."""
        self.start(method, path, body)
        response = self.connection.getresponse()
        self.is_streaming = response.getheader("Content-Type") == "text/event-stream"
        text = (response.read1() if self.is_streaming else response.read()).decode(errors="replace")
        check(response.status != 500, f"{method} {path:.100}: {text:.500}")
        if self.token == ARGS["token"]:
            for word in ARGS["hidden"]:
                found = text.find(word)
                check(found < 0, f"{method} {path:.100} reveals: {text[max(found - 200, 0):found + 200]}")
        return response.status, text

    def expect(self, expected, method, path, body=None):
        status, text = self.send(method, path, body)
        check_equal(status, expected, f"{method} {path:.100}: {text:.500}")
        return text

    def close(self):
        self.connection.close()


def own_objects():
    """Returns a valid spec for each kind, different at each call."""
    noise = random.randbytes(100).hex()
    folder = lambda name: {"storage": "files", "path": "/finance/" + name}
    grants = [{"path": f"/{number}/{noise}", "allow": ["list"]} for number in range(100)]
    return {
        "accounts": {"description": noise, "password": noise[:40], "home": {"storage": "files"}},
        "groups": {"grants": grants},
        "storages": {"type": "sftp", "host": "localhost", "username": noise[:20], "password": "x"},
        "transfers": {"source": folder("in"), "destinations": [folder(noise)], "after": "delete"},
        "event-handlers": {"action": {"type": "webhook", "url": "https://hook.invalid/" + noise}},
        "partners": {"as2": {"local_name": "finance." + noise[:20], "partner_name": noise[20:40]}},
    }


def resolve(document, value):
    if "$ref" not in value:
        return value
    section, name = value["$ref"].split("/")[-2:]
    return document["components"][section][name]


def example(document, schema):
    """Returns a value with the fields that `schema` requires."""
    schema = resolve(document, schema)
    if "enum" in schema:
        return random.choice(schema["enum"])
    if "properties" in schema:
        return {name: example(document, schema["properties"][name]) for name in schema.get("required", [])}
    if "items" in schema:
        return [example(document, schema["items"])]
    if schema.get("format") == "date-time":
        return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + 3600))
    return {"integer": random.randint(1, 60), "boolean": True, "string": OWN}.get(str(schema.get("type")), {})


def build_request(document, method, path, operation):
    declared = [resolve(document, parameter) for parameter in operation["parameters"]]
    parameters = {parameter["name"]: parameter["schema"] for parameter in declared}
    target = re.sub(r"{(\w+)}", lambda match: str(example(document, parameters[match[1]])), path)
    if "path" in parameters and random.random() < 0.5:
        target += "?" + LONG_QUERY
    elif "dry_run" in parameters and random.random() < 0.3:
        target += "?dry_run=true"
    content = operation.get("requestBody", {}).get("content")
    if method in ("PUT", "PATCH"):
        return method, target, {"spec": own_objects().get(path.split("/")[3], {})}
    if path.endswith("/rollback"):
        return method, target, {"revision": random.randint(1, 200), "objects": [{"kind": "group", "name": OWN}]}
    if path.endswith("/undo"):
        # A later step needs the account, so its creation must not be undone.
        revisions = [revision for revision in range(1, 60) if revision != ARGS["account_revision"]]
        return method, target, {"revision": random.choice(revisions)}
    if path.endswith("/apply"):
        spec = own_objects()["groups"]
        groups = [{"kind": "group", "name": f"finance.{random.random()}", "spec": spec} for _ in range(10)]
        return method, target, {"objects": groups}
    return method, target, content and example(document, next(iter(content.values()))["schema"])


def call_every_operation():
    client = Client()
    document = json.loads(client.expect(200, "GET", "openapi.json"))
    for kind, spec in own_objects().items():
        client.expect(200, "PUT", f"{kind}/{OWN}", {"spec": spec})
    client.close()
    operations = [
        (method.upper(), path, operation) for path, item in document["paths"].items() for method, operation in item.items()
    ]
    check(len(operations) > 200, "the document lists the operations")
    allowed = [entry for entry in operations if entry[2].get("x-tenants")]
    deadline = time.monotonic() + ARGS["seconds"]

    def work(number):
        client = Client()
        statuses = collections.Counter()
        pending = operations[number::REQUESTS]
        while pending or time.monotonic() < deadline:
            chosen = pending.pop() if pending else random.choice(allowed)
            statuses[client.send(*build_request(document, *chosen))[0]] += 1
            if client.is_streaming:
                client.close()
        client.close()
        return statuses

    with ThreadPoolExecutor(REQUESTS) as pool:
        statuses = sum(pool.map(work, range(REQUESTS)), collections.Counter())
    report(operations=len(operations), statuses=statuses)


def check_others_are_served():
    for token in ARGS["others"]:
        client = Client(token)
        client.expect(200, "GET", "events?limit=1")
        client.expect(200, "GET", "events/follow")
        client.close()


def hold_all(path, share, token=ARGS["token"]):
    """Requests `path` on new connections until that is refused."""
    held = [Client(token)]
    while (status := held[-1].send("GET", path)[0]) == 200:
        check(len(held) <= share, f"more than {share} connections hold {path}")
        held.append(Client(token))
    check_equal(status, 429, path)
    check(len(held) > share / 2, f"only {len(held) - 1} connections hold {path}")
    check_others_are_served()
    if token != ARGS["token"]:
        operator = Client()
        check_equal(operator.send("GET", path)[0], 200, "the operator of the same tenant")
        operator.close()
    for client in held:
        client.close()


def withhold_bodies():
    held = [Client() for _ in range(2 * REQUESTS)]
    for client in held:
        client.start("POST", "apply", **{"Content-Length": "4000000"})
    check_others_are_served()
    for client in held:
        client.close()


def use_up_audit_log():
    client = Client()
    # Each search is recorded with more than 1,000 bytes.
    for _ in range(ARGS["budget"] // 1000):
        status, text = client.send("GET", "events?since=1s&" + LONG_QUERY)
        if status != 200:
            break
    check(status == 429 and "audit log" in text, f"the last search got {status}: {text:.500}")
    check_others_are_served()
    client.expect(200, "GET", "accounts")
    # These also put the tenant so far beyond its budget that the next request cannot find it refilled.
    client.expect(200, "PATCH", "accounts/finance.leaked", {"spec": {"password": None}})
    client.expect(200, "PATCH", "accounts/finance.leaked", {"spec": {"enabled": False}})
    client.expect(429, "PATCH", "accounts/finance.leaked", {"spec": {"enabled": True}})
    client.expect(200, "DELETE", "accounts/finance.leaked")
    client.close()


hold_all("events/follow", FOLLOWERS)
if ARGS["seconds"]:
    call_every_operation()
hold_all("whoami", CONNECTIONS, ARGS["viewer"])
withhold_bodies()
use_up_audit_log()
hold_all("whoami", CONNECTIONS)
