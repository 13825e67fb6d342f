"""Checks the decisions of the playbooks for states that take too long to set up with real machines."""

import runpy
from pathlib import Path

plan = runpy.run_path(str(Path(__file__).parents[2] / "ansible/plugins/filter/plan.py"))["plan"]

EMPTY = {"node": None}
UNREACHABLE = {"unreachable": True}
EXCLUDED = {}


def status(members="abc", quorum=True, problems=(), **changes):
    nodes = [{"name": name, "id": ord(name), "voter": True, **changes.get(name, {})} for name in members]
    state = "degraded" if problems else "healthy"
    return {"quorum": quorum, "leader": "a", "nodes": nodes, "problems": list(problems), "state": state}


def node(name, reported, cluster="x", **changes):
    """Returns the state of a host whose node is stopped, or reports a status."""
    state = {"node": {"name": name, "id": ord(name), "cluster": cluster}, "status": reported, "running": bool(reported)}
    return {**state, "version": "1", "needs_restart": False, "upgrade": None, "restore": None, **changes}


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
check("remove_node", [node("a", status("a"))], "no other node has a quorum", target="a")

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
