"""Records what a release writes and offers, and checks a later build against all such records.

    formats.py freeze BINARY ADDRESS FOLDER    writes tests/release/formats/VERSION; run it once, for a release
    formats.py check BINARY ADDRESS FOLDER

ADDRESS is a free loopback address, and FOLDER an empty folder. The keys in the records protect nothing.
"""

import contextlib
import copy
import gzip
import json
import re
import shutil
import subprocess
import sys
from pathlib import Path

from workload import PASSWORD, REPOSITORY, eventually, run

ACTION, BINARY, ADDRESS, WORK = *sys.argv[1:4], Path(sys.argv[4])
RECORDS, DATA, FILES = Path(__file__).parent / "formats", WORK / "data", WORK / "files"
PASSPHRASE, CONTENT = "the passphrase of a frozen backup", "".join(f"line {number}\n" for number in range(8_000))
CURL = ["curl", "-fsS", "--noproxy", "*", "--insecure", "--user", f"alice:{PASSWORD}"]
EVERYTHING = [{"allow": ["all"], "deny": ["links"]}]
OBJECTS = [
    ("settings", "cluster", {"organization": "Example Ltd", "audit": {"hash_files": True}}),
    ("storage", "files", {"root": str(FILES), "reserve": 0, "encryption": {"enabled": True}}),
    ("certificate", "web", {"self_signed": {"names": ["localhost"]}}),
    ("service", "https", {"type": "https", "port": 7643, "tls": {"certificates": ["web"]}}),
    ("group", "partners", {"description": "All partners", "passwords": {"min_length": 14}}),
    ("account", "alice", {"password": PASSWORD, "groups": ["partners"], "home": {"storage": "files", "folder": "/alice", "grants": EVERYTHING}}),
    ("calendar", "holidays", {"dates": ["12-25"]}),
    ("event-handler", "arrivals", {"filter": {"events": ["file-arrived"]}, "action": {"type": "file", "format": "csv"}}),
    ("transfer", "copy", {"source": {"storage": "files", "stable_for": "5s", "path": "/alice", "include": ["*.pdf"]}, "after": "keep",
                          "destinations": [{"storage": "files", "path": "/out", "overwrite": "rename"}]}),
]
# A limit that a later release may only loosen, and the test for that.
LIMITS = {name: max for name in ("maximum", "maxLength", "maxItems")} | {name: min for name in ("minimum", "minLength", "minItems")}


def argosy(line, data=DATA, **options):
    return run(BINARY, *line.split(), "--data", data, **options)


def node_flags():
    return f"--name n1 --peer {ADDRESS}:7400 --admin {ADDRESS}:7443 --service-address {ADDRESS}"


@contextlib.contextmanager
def serving(data=DATA):
    addresses = {"ARGOSY_PEER_LISTEN": f"{ADDRESS}:7400", "ARGOSY_ADMIN_ADDRESS": f"{ADDRESS}:7443", "ARGOSY_SERVICE_ADDRESS": ADDRESS}
    node = subprocess.Popen([BINARY, "serve", "--data", data], env=addresses)
    try:
        eventually("the node", lambda: argosy("account list", data) or True)
        yield
    finally:
        node.terminate()
        node.wait()


def interfaces():
    """Returns the OpenAPI documents, and the names in the references that the tests keep equal to the code."""
    admin = ["curl", "-fsS", "--unix-socket", DATA / "admin.sock", "http://localhost/api/v1/openapi.json"]
    documents = {api: eventually(api, lambda: run(*CURL, f"https://{ADDRESS}:7643/api/{api}/v1/openapi.json")) for api in ("files", "account")}
    documents = {api: json.loads(text) for api, text in {"admin": run(*admin), **documents}.items()}
    read = lambda page: (REPOSITORY / f"docs/reference/{page}.md").read_text()
    names = []
    for event, number, fields in re.findall(r"^\| `([a-z0-9-]+)` \| (\d+) \|.*\|([^|]*)\|$", read("events"), re.M):
        names += [f"event {event} {word}" for word in [number, *re.findall(r"`(\w+)`", fields)]]
    for metric, kind, labels in re.findall(r"^\| `(\w+)` \| (\w+) \|([^|]*)\|", read("metrics"), re.M):
        names += [f"metric {metric} {word}" for word in [kind, *re.findall(r"`(\w+)`", labels)]]
    for command, text in re.findall(r"^#+ (argosy.*)\n\n```text\n((?:.*\n)*?)```", read("cli"), re.M):
        names += [command, *(f"{command} {flag}" for flag in re.findall(r"^  (?:-\w, )?(--[\w-]+)", text, re.M))]
    return documents, sorted(set(names))


def host_key():
    return run("ssh-keyscan", "-t", "ed25519", "-p", "7422", ADDRESS).split()[-1]


def freeze():
    record = RECORDS / run(BINARY, "version").split()[1]
    record.mkdir(parents=True)
    FILES.mkdir()
    argosy(f"init {node_flags()} --sftp-port 7422")
    with serving():
        argosy("apply --yes --wait --file -", input=json.dumps([dict(zip(("kind", "name", "spec"), item)) for item in OBJECTS]))
        eventually("an upload", lambda: run(*CURL, "-T", "-", f"sftp://{ADDRESS}:7422/sample.pdf", input=CONTENT) or True)
        eventually("the transfer", lambda: "sample.pdf" in argosy("events search --type transfer-completed"))
        argosy(f"backup create {record}/cluster.backup --backup-passphrase-file -", input=PASSPHRASE)
        argosy(f"events export {WORK}/journal")
        (documents, names), objects = interfaces(), json.loads(argosy("export -o json"))
        del objects["revision"], objects["origin"]
        (record / "expected.json").write_text(json.dumps({"host_key": host_key(), "objects": objects}, indent=1) + "\n")
    for api, document in documents.items():
        (record / f"openapi-{api}.json.gz").write_bytes(gzip.compress(json.dumps(document, indent=1).encode(), mtime=0))
    (record / "names.txt.gz").write_bytes(gzip.compress("\n".join(names).encode(), mtime=0))
    shutil.copy(FILES / "alice/sample.pdf", record / "encrypted.pdf")
    run("tar", "--create", "--xz", "--file", record / "node.tar.xz", "--owner=0", "--group=0", "--exclude=*.sock", "--directory", WORK, "data", "journal")


def missing(old, new, path=""):
    """Returns the parts of the JSON value `old` that `new` lacks. The elements of a list may be in any order."""
    if isinstance(old, dict) and isinstance(new, dict):
        return [part for key in old for part in missing(old[key], new.get(key), f"{path}/{key}")]
    if isinstance(old, list) and isinstance(new, list):
        return [f"{path}: {item}" for item in old if all(missing(item, other) for other in new)]
    return [] if old == new else [f"{path}: {old} became {new}"]


class Comparison:
    """Finds the changes from one OpenAPI document to another that can break a client of the first."""

    def __init__(self, old, new):
        self.documents, self.results, self.compared = (old, new), {}, []

    def resolve(self, side, value):
        while isinstance(value, dict) and "$ref" in value:
            target = self.documents[side]
            for key in value["$ref"].split("/")[1:]:
                target = target[key]
            value = target | {key: item for key, item in value.items() if key != "$ref"}
        return value

    def breaks(self):
        return self.compare(self.documents[0]["paths"], self.documents[1]["paths"], False, True)

    def compare(self, old, new, is_request, is_map=False):
        """`is_map` is set if the keys are names, such as those of fields, instead of keywords."""
        if new is None:
            return [" was removed"]
        key = id(old), id(new), is_request
        if key not in self.results:
            self.results[key] = []  # Ends a recursion.
            self.compared.append((old, new))  # Keeps their IDs unique.
            old, new = self.resolve(0, old), self.resolve(1, new)
            if not isinstance(old, dict) or not isinstance(new, dict):
                self.results[key] = [] if old == new or new is True else [" has changed"]
            elif is_map:
                self.results[key] = [f"/{name}{problem}" for name in old for problem in self.compare(old[name], new.get(name), is_request)]
            else:
                self.results[key] = [f"/{name}{problem}" for name in {*old, *new} for problem in self.keyword(name, old.get(name), new.get(name), is_request)]
        return self.results[key]

    def keyword(self, name, old, new, is_request):
        values = lambda value: {json.dumps(item) for item in (value if isinstance(value, list) else [value]) if item}
        if name == "required":
            return [f": {item}" for item in (values(new) - values(old) if is_request else values(old) - values(new))]
        if name in LIMITS:
            return [" is stricter"] if is_request and new is not None and (old is None or LIMITS[name](old, new) != new) else []
        if name == "parameters":
            old, new = ({f"{item['in']} {item['name']}": item for item in (self.resolve(side, item) for item in items or [])} for side, items in enumerate((old, new)))
            added = [f"/{key} is new and required" for key, item in new.items() if key not in old and item.get("required")]
            return added + [f"/{key}{problem}" for key in old for problem in self.compare(old[key], new.get(key), True)]
        if old is None:
            return []
        if name in ("enum", "const", "default", "x-default", "operationId", "tags", "format") or name == "type" and is_request:
            return [f" lacks {item}" for item in values(old) - values(new)] + [" has changed"] * (name.endswith("default") and old != new)
        if name == "type":
            return [" has changed"] if not values(new) <= values(old) else []
        if name in ("oneOf", "anyOf", "allOf"):
            options = ([self.compare(item, other, is_request) for other in new or []] for item in old)
            return [problem for problems in options for problem in min(problems, key=len, default=[" was removed"])]
        if name in ("properties", "responses", "content", "headers"):
            return self.compare(old, new, is_request, True)
        if name in ("get", "put", "post", "patch", "delete", "head", "options", "requestBody", "schema", "items", "additionalProperties"):
            return self.compare(old, new, is_request or name == "requestBody") if old is not False else []
        return []


def check_comparison(document):
    """Makes sure that the comparison notices each kind of incompatible change."""
    group = lambda changed: changed["components"]["schemas"]["GroupSpecInput"]
    for change in [
        lambda changed: changed["paths"]["/api/v1/status"].pop("get"),
        lambda changed: group(changed)["properties"].pop("groups"),
        lambda changed: group(changed)["properties"]["description"].update(type="integer"),
        lambda changed: group(changed)["properties"]["description"].update(maxLength=1),
        lambda changed: group(changed)["properties"]["description"].update({"x-default": "other"}),
        lambda changed: changed["paths"]["/api/v1/status"]["get"].setdefault("parameters", []).append({"in": "query", "name": "new", "required": True}),
    ]:
        changed = copy.deepcopy(document)
        change(changed)
        assert Comparison(document, changed).breaks(), change


def check_node(data, expected):
    assert not (lost := missing(expected["objects"], json.loads(argosy("export -o json", data)))), lost
    argosy(f"storage set files --root {FILES} --adopt-files", data)
    eventually("the download", lambda: run(*CURL, f"sftp://{ADDRESS}:7422/sample.pdf") == CONTENT)
    assert host_key() == expected["host_key"]


def check(record):
    expected, backup = json.loads((record / "expected.json").read_text()), f"{record}/cluster.backup --backup-passphrase-file -"
    run("tar", "--extract", "--file", record / "node.tar.xz", "--directory", WORK)
    (FILES / "alice").mkdir(parents=True)
    shutil.copy(record / "encrypted.pdf", FILES / "alice/sample.pdf")
    assert "findings: 0" in run(BINARY, "events", "verify", WORK / "journal", DATA)
    argosy(f"storage decrypt {backup} --from {FILES}/alice --to {WORK}/plain", input=PASSPHRASE)
    assert (WORK / "plain/sample.pdf").read_text() == CONTENT
    with serving():
        check_node(DATA, expected)
        documents, names = interfaces()
    argosy(f"backup restore {backup} {node_flags()}", WORK / "restored", input=PASSPHRASE)
    with serving(WORK / "restored"):
        check_node(WORK / "restored", expected)

    # A record without interfaces is from a build of which only the data must open.
    if not (record / "names.txt.gz").exists():
        return
    problems = sorted(set(gzip.decompress((record / "names.txt.gz").read_bytes()).decode().splitlines()) - set(names))
    for api, document in documents.items():
        problems += Comparison(json.loads(gzip.decompress((record / f"openapi-{api}.json.gz").read_bytes())), document).breaks()
    assert not problems, f"incompatible with {record.name}:\n" + "\n".join(problems[:50])
    check_comparison(documents["admin"])


if ACTION == "freeze":
    freeze()
else:
    assert (records := sorted(RECORDS.iterdir()))
    for record in records:
        check(record)
        for entry in WORK.iterdir():
            shutil.rmtree(entry)
