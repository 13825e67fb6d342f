"""Checks the decisions of the playbooks for states that take too long to set up with real machines."""

import itertools
import re
import runpy
import subprocess
import sys
import tempfile
import types
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]
plan = runpy.run_path(str(REPOSITORY / "ansible/plugins/filter/plan.py"))["plan"]

ADDRESSES = {"peer_address": "peer", "admin_address": "admin"}
EMPTY = {"node": None, "addresses": ADDRESSES, "foreign": [], "moved": False, "stranded": False, "removed": None}
UNREACHABLE = {"unreachable": True}
EXCLUDED = {}


def status(members="abc", quorum=True, problems=(), **changes):
    nodes = [{"name": name, "id": ord(name), "voter": True, "peer_address": "peer", **changes.get(name, {})} for name in members]
    state = "degraded" if problems else "healthy"
    return {"quorum": quorum, "leader": "a", "nodes": nodes, "problems": list(problems), "state": state}


def node(name, reported, cluster="x", **changes):
    """Returns the state of a host whose node is stopped, or reports a status."""
    state = {"node": {"name": name, "id": ord(name), "cluster": cluster}, "status": reported, "running": bool(reported)}
    return {**EMPTY, **state, "version": "1", "needs_restart": False, "upgrade": None, "restore": None, **changes}


def check(action, states, expected, **options):
    """`expected` is part of the error, or the hosts of each step that has any."""
    result = plan(dict(zip("abc", states)), action, **options)
    steps = {step: "".join(hosts) for step, hosts in result.items() if isinstance(hosts, list) and hosts}
    if isinstance(expected, str):
        assert expected in result["error"] and not steps, (action, expected, result)
    else:
        assert not result["error"] and steps == expected, (action, expected, result)


A, B, C = (node(name, status()) for name in "abc")
WITHOUT_C = status(problems=["c is unreachable"], c={"unreachable": "timeout"})
DEGRADED = [node("a", WITHOUT_C), node("b", WITHOUT_C)]
ALONE = node("a", status(quorum=False))

# A cluster is created only if every host is known to have no node.
check("install", [EMPTY] * 3, {"create": "a", "join": "bc"})
check("install", [EMPTY] * 3, {"create": "b", "join": "ac"}, learners=["a"])
check("install", [EMPTY, EMPTY, UNREACHABLE], "cannot inspect c")
check("recover", [ALONE, UNREACHABLE, {"failed": True}], "cannot inspect c", target="a")
check("install", [EMPTY, EXCLUDED, EXCLUDED], "without checking that b, c")
check("install", [EMPTY, node("b", None), node("c", None)], {"start": "bc", "join": "a"})
check("install", [EMPTY, B, C], "a is a member, but has no data")
check("add_node", [EMPTY] * 3, "no host has a node")

# Interrupted after `init`, and during `join`.
check("install", [node("a", None), EMPTY, EMPTY], {"start": "a", "join": "bc"})
check("install", [node("a", status("ab", b={"voter": False})), EMPTY, EMPTY], {"start": "a", "join": "bc"})

# Hosts that do not belong together.
check("install", [A, B, node("c", None, cluster="y")], "different clusters")
check("install", [A, C, B], "host b has the node c")
check("install", [node("a", status("ab")), node("b", None), node("c", None)], "c is no longer a member")
check("replace_node", [node("a", status("a")), B, C], "separate quorums", target="b")
# The recovered node keeps its ID, so the old quorum still lists it.
for action in ("replace_node", "configure", "backup"):
    check(action, [*DEGRADED, node("c", status("c"))], "separate quorums", target="c")

check("replace_node", [*DEGRADED, EMPTY], {"remove": "c", "join": "c"}, target="c")
check("replace_node", [*DEGRADED, node("c", None)], {"remove": "c", "join": "c"}, target="c")
check("replace_node", [A, B, C], {"start": "c"}, target="c")
check("replace_node", [*DEGRADED, UNREACHABLE], "c must be a reachable host", target="c")
check("replace_node", [ALONE, EMPTY, EMPTY], "no other node has a quorum", target="c")
check("remove_node", [*DEGRADED, UNREACHABLE], {"remove": "c"}, target="c")
check("remove_node", [A, B, C], "d is neither a member", target="d")
check("remove_node", [node("a", status("a"))], "the only member", target="a")

check("upgrade", [A, B, C], {"upgrade": "bca"}, version="2")
check("upgrade", [A, node("b", status(), needs_restart=True), C], {"upgrade": "b"}, version="1")
check("upgrade", [*DEGRADED, node("c", None)], "degraded: c is unreachable", version="2")
check("upgrade", [*DEGRADED, node("c", None, version="2", upgrade={"standby": False})], {"upgrade": "cba"}, version="2")

check("restore", [EMPTY] * 3, {"create": "a", "join": "bc"}, target="new")
check("restore", [EMPTY, node("b", None), EMPTY], "cannot restore over the node on b", target="new")
check("restore", [node("a", None, restore="new"), EMPTY, EMPTY], {"start": "a", "join": "bc"}, target="new")
check("restore", [node("a", None, restore="old"), EMPTY, EMPTY], "cannot restore over", target="new")

check("recover", [ALONE, UNREACHABLE, EMPTY], {"recover": "a"}, target="a")
check("recover", [node("a", status("a")), UNREACHABLE, UNREACHABLE], {}, target="a")
check("recover", [ALONE, B, C], "b has a quorum", target="a")
check("recover", [ALONE, node("b", status(quorum=False)), UNREACHABLE], "still running on b", target="a")


def layout(hosts="abc", down=""):
    return {host: {"id": host, "zone": host, "address": host, "up": host not in down} for host in hosts}


def garage(states, members=None, **changes):
    """Adds Garage to the hosts: a running member if there are `members`, and otherwise an empty disk."""

    def add(host, state):
        own = {"id": host, "members": members, "has_secret": True, "has_blocks": True} if members else NO_GARAGE
        own = {"address": host, "old_address": host, "moved": False, "secret_digest": "x", "unsupported": False, **own}
        return {**state, "garage": {"zone": host, "copying": False, "has_storage": False, **own, **changes.get(host, {})}}

    return [add(host, state) if "node" in state else state for host, state in zip("abc", states)]


NO_GARAGE = {"id": None, "members": None, "has_secret": False, "has_blocks": False}
ALL = [A, B, C]

# A Garage cluster is created only if nothing suggests that there is one.
check("install", garage([EMPTY] * 3), {"create": "a", "join": "bc", "garage": "abc"})
check("install", garage(ALL, b={"id": "b", "members": {}, "has_secret": True}), {"start": "abc", "garage": "bac"})
check("install", garage([A, B, EXCLUDED]), "Garage cluster without checking that c")
check("install", garage(ALL, c={"id": "c"}), "c has data of Garage")
check("install", garage(ALL, c={"has_blocks": True}), "c has data of Garage")
check("install", garage(ALL, a={"has_storage": True}), "no host has its data")
check("install", garage(ALL, c={"zone": "a"}), "three zones")
check("install", garage(ALL, layout(), c={"members": layout("cde")}), "disagree")
check("install", [*garage([A, B]), C], "for all hosts")
check("upgrade", garage(ALL), "no Garage cluster yet")

check("install", garage(ALL, layout(down="a"), a=NO_GARAGE), "argosy_node=a")
check("install", garage(ALL, layout(), c={"copying": True}), {"start": "abc", "garage": "cab"})
check("replace_node", garage(ALL, layout(down="a"), a=NO_GARAGE), {"start": "a", "garage": "bca"}, target="a")
check("replace_node", garage(ALL, layout(down="a"), a={"id": "old"}), "not a member", target="a")
check("replace_node", garage([A, B, UNREACHABLE], layout(down="ac"), a=NO_GARAGE), "while c is down", target="a")
TWO_LOST = garage(ALL, layout(down="ab"), a=NO_GARAGE, b=NO_GARAGE)
check("replace_node", TWO_LOST, "argosy_garage_accept_loss", target="a")
check("add_node", TWO_LOST, {"start": "abc", "garage": "cab"}, accept_loss=True)
check("remove_node", garage(ALL, layout()), "three zones", target="c")
check("remove_node", garage(ALL, layout("abcd")), {"remove": "c", "garage": "ab"}, target="c")

check("upgrade", garage(ALL, layout(down="c")), "Garage is down on c", version="2")
check("upgrade", garage(ALL, layout(), b={"copying": True}), "has not finished", version="2")
check("upgrade", garage([A, B, {**C, "upgrade": {"standby": False}}], layout(down="c")), {"upgrade": "c"}, version="1")
check("replace_node", garage([*DEGRADED, EMPTY], layout(), b={"secret_digest": "y"}), "different secrets", target="c")

# An unsupported Garage can be repaired and upgraded, although it degrades the cluster.
OLD = {"unsupported": True}
UNWRITABLE = [node(name, status(problems=["replicated is unwritable"])) for name in "abc"]
check("install", garage(ALL, layout(), b=OLD), "Garage on b is not known to be 2.3 or later")
check("upgrade", garage(UNWRITABLE, layout(), b=OLD, c=OLD), {"upgrade_garage": "bc", "upgrade": "bca"}, version="2")
check("upgrade", garage(UNWRITABLE, layout()), "degraded", version="2")
check("replace_node", garage(ALL, layout(down="a"), a=NO_GARAGE, b=OLD), {"start": "a", "garage": "bca"}, target="a")

# A changed address is applied, or refused with the name of the playbook that applies it.
MOVED = {"moved": True, "stranded": True}
MOVED_GARAGE = {"moved": True, "members": None, "address": "new"}
C_MOVED = garage([*DEGRADED, node("c", None, **MOVED)], layout(down="c"), c=MOVED_GARAGE)
for action in ("install", "add_node", "upgrade", "restore", "replace_node", "remove_node"):
    check(action, C_MOVED, "change_address", target="b")
    check(action, [A, B, {**C, "foreign": ["10.0.0.9"]}], "c does not have the IP address 10.0.0.9", target="b")
check("backup", C_MOVED, {})
check("replace_node", C_MOVED, {"remove": "c", "join": "c", "garage": "abc", "move_garage": "c"}, target="c")
check("replace_node", [A, B, {**C, "moved": True}], "change_address", target="c")
check("change_address", C_MOVED, {"move": "c", "move_node": "c", "move_garage": "c", "garage": "abc"})
assert plan(dict(zip("abc", C_MOVED)), "change_address")["garage_peers"] == {"c": ["a@a", "b@b", "c@new"]}
check("change_address", [{**A, "moved": True}, B, node("c", None, **MOVED)], {"move": "ca", "move_node": "ca"})
ALL_MOVED = [node(name, None, **MOVED) for name in "abc"]
check("change_address", [ALONE, *ALL_MOVED[1:]], {"move": "bc", "move_node": "bc"})
check("change_address", ALL_MOVED[:1], {"move": "a", "move_node": "a"})
check("change_address", ALL_MOVED, "recover playbook")
check("recover", ALL_MOVED, {"recover": "a"}, target="a")

# A new node and the members check their connections in both directions.
CHECKS = plan(dict(zip("abc", [*DEGRADED, EMPTY])), "replace_node", "c")["checks"]
assert [[peer["host"] for peer in CHECKS[host]["peers"]] for host in "abc"] == [["c"], ["c"], ["a", "b"]]

# The state after each task that changes something, in order.
PAIR = [node(name, status("ab")) for name in "ab"]
JOINING = [node(name, status(c={"voter": False, "unreachable": "refused"})) for name in "ab"]
STARTED_GARAGE = {"id": "new", "members": {}, "has_blocks": False}
for states in (
    garage([*DEGRADED, node("c", None)], layout(down="c"), c=NO_GARAGE),
    garage([*DEGRADED, node("c", None)], layout(down="c"), c=STARTED_GARAGE),
    garage([*PAIR, node("c", None, **MOVED)], layout(down="c"), c=STARTED_GARAGE),
    garage([*PAIR, EMPTY], layout(down="c"), c=STARTED_GARAGE),
    garage([*PAIR, EMPTY], layout(), a={"copying": True}),
    garage([*PAIR, EMPTY], layout()),
    garage([*JOINING, EMPTY], layout()),
    garage([*JOINING, node("c", None)], layout()),
):
    check("replace_node", states, {"remove": "c", "join": "c", "garage": "abc"}, target="c")
for states in (
    garage([*PAIR, node("c", None)], layout("abcd")),
    garage([*PAIR, EMPTY], layout("abcd")),
    garage([*PAIR, EMPTY], layout("abd"), a={"copying": True}, c={"members": layout("abcd")}),
    garage([*PAIR, EMPTY], layout("abd"), c={"members": None}),
    garage([*PAIR, EMPTY], layout("abd"), c=NO_GARAGE),
    # The host has left the inventory already.
    garage(PAIR, layout("abcd", down="c")),
    garage([{**PAIR[0], "removed": "c"}, PAIR[1]], layout("abd")),
):
    check("remove_node", states, {"remove": "c", "garage": "ab"}, target="c")
for states in ([*DEGRADED, node("c", None, **MOVED)], [*DEGRADED, node("c", None, moved=True)], [A, B, {**C, "moved": True}]):
    check("change_address", garage(states, layout()), {"move": "c", "move_node": "c", "garage": "abc"})
check("change_address", garage(ALL, layout()), {"garage": "abc"})
for version in ("1", None, "2"):
    check("upgrade", [A, B, {**C, "version": version, "upgrade": {"standby": False}}], {"upgrade": "cba"}, version="2")
check("recover", [node("a", None), UNREACHABLE, UNREACHABLE], {"recover": "a"}, target="a")
check("restore", garage([EMPTY] * 3, layout()), {"create": "a", "join": "bc", "garage": "abc"}, target="new")
check("restore", [{**PAIR[0], "restore": "new"}, PAIR[1], EMPTY], {"start": "ab", "join": "c"}, target="new")
check("restore", [{**A, "restore": "new"}, B, C], {"start": "abc"}, target="new")

# A rotation continues from any mix of secrets, keeps a quorum, and gives nothing to a stolen host.
SILENT = {"members": None}
for states, expected in (
    (garage(ALL, layout(down="b"), b={"secret_digest": "y"}), {"rotate": "abc"}),
    (garage(ALL, layout(), a=SILENT, b=SILENT, c=SILENT), {"rotate": "abc"}),
    (garage([*PAIR, EXCLUDED], layout()), {"rotate": "ab"}),
    (garage([*PAIR, EMPTY], layout(down="c"), c=NO_GARAGE), {"rotate": "ab"}),
    (garage([*PAIR, UNREACHABLE], layout()), "cannot inspect c"),
    (garage([*PAIR, node("c", None)], layout()), "must not get the new secret"),
    (garage([A, B, EXCLUDED], layout()), "argosy node remove c"),
    (garage([*PAIR, EXCLUDED], layout("abcd")), "no quorum"),
    (garage([A, EXCLUDED, EXCLUDED], layout()), "no quorum"),
):
    check("rotate_garage_secrets", states, expected)


def check_garage_versions():
    """The playbooks and the Compose file accept the same versions."""
    for name in ("ansible_collections", "ansible_collections.argosy", "ansible_collections.argosy.cluster"):
        sys.modules[name] = types.ModuleType(name)
        sys.modules[name].__path__ = [str(REPOSITORY / "ansible")]
    version_problem = runpy.run_path(str(REPOSITORY / "ansible/plugins/module_utils/garage.py"))["version_problem"]
    script = (REPOSITORY / "packaging/container/garage-start").read_text()
    script = script[: script.index("cd /srv/garage")]

    accepted = ["v2.3.0", "cargo:2.5.0", "git:v2.3.0-12-gabc", "v2.10.1", "v3.0.0"]
    refused = ["v2.2.0", "cargo:2.2.9", "git:v2.2.0-99-gabc", "v1.30.0", "git:23647ad-modified", "3a5b7c9", "unknown", ""]
    with tempfile.TemporaryDirectory() as folder:
        program = Path(folder, "garage")
        program.touch(0o700)
        for version in accepted + refused:
            program.write_text(f"#!/bin/sh\necho 'garage {version} [features: sqlite]'\n")
            container = subprocess.run(["sh", "-c", script], env={"PATH": f"{folder}:/usr/bin:/bin"}, capture_output=True)
            assert bool(version_problem(program)) == bool(container.returncode) == (version in refused), version


check_garage_versions()


def damaged_clusters():
    """Yields every combination of faults on three hosts: without Garage, before it is installed, and with it."""
    kinds = ("none", "stopped", "moved", "lost", "unreachable", "node lost", "garage lost", "removed")
    for combination in itertools.product(kinds, repeat=3):
        faults = dict(zip("abc", combination))
        members = [host for host in faults if faults[host] != "removed"]
        down = {host: {"unreachable": "timeout"} for host in members if faults[host] not in ("none", "garage lost")}
        reported = status(members, quorum=2 * len(down) < len(members), problems=down, **down)
        states = []
        for host, fault in faults.items():
            special = {"lost": EMPTY, "node lost": EMPTY, "unreachable": UNREACHABLE, "moved": node(host, None, **MOVED)}
            states.append(special.get(fault) or node(host, None if fault in ("stopped", "removed") else reported))
        special = {"lost": NO_GARAGE, "garage lost": NO_GARAGE, "moved": MOVED_GARAGE, "unreachable": {}}
        changes = {host: special[fault] for host, fault in faults.items() if fault in special}
        for variant in (states, garage(states), garage(states, layout(down=changes), **changes)):
            yield faults, dict(zip("abc", variant))


# Following the advice of the refusals never leads back to a playbook that has refused.
for faults, states in damaged_clusters():
    for action in ("install", "add_node", "replace_node", "remove_node", "recover", "restore", "upgrade", "change_address"):
        tried = [(action, "a")]
        while advice := re.search(r"the (\w+) playbook(?: with argosy_node=(\w))?", plan(states, *tried[-1])["error"]):
            step = (advice[1], advice[2] or "a")
            assert step not in tried, (faults, [(step, plan(states, *step)["error"]) for step in tried])
            tried.append(step)
