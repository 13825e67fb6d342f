"""Upgrades a cluster of the previous release to this build while partners upload, and restores its backup.

Arguments: the previous program, this one, the folder of the test tools, and an empty folder. It needs its own network and PID namespaces.
"""

import contextlib
import sys
from pathlib import Path

TESTS = Path(__file__).resolve().parents[2]
sys.path += [str(TESTS / folder) for folder in ("release", "deployment", "interop", "bench")]

from company import Company  # noqa: E402
from history import ITEMS, Configuration, StoredFiles  # noqa: E402
from machines import eventually, run  # noqa: E402
from nodes import Node, create_cluster  # noqa: E402
from traffic import Traffic  # noqa: E402
from workload import stage  # noqa: E402

OLD, NEW, TOOLS, WORK = map(Path, sys.argv[1:])
BACKUP = f"{WORK}/old.backup --backup-passphrase-file -"
PASSPHRASE = "the passphrase of the old backup"


def upgrade(nodes, items, traffic):
    first, second, third = nodes
    old_level = first.feature_level()

    for node, program in [(first, NEW), (second, NEW), (first, OLD), (first, NEW), (third, NEW)]:
        assert node.feature_level() == old_level, "the feature level has risen while a node runs the previous release"
        stage(f"{node.name} gets {'this build' if program == NEW else 'the previous release'}")
        node.install(program)
        traffic.await_deliveries()
        for item in items.values():
            item.check(node)

    stage("the feature level rises")
    eventually("the next feature level", lambda: all(node.feature_level() == old_level + 1 for node in nodes))
    traffic.await_deliveries()


def refuse_downgrade(node):
    node.stop()
    assert node.spawn(OLD).wait(120) != 0
    assert "feature level" in node.log.read_text().rsplit("error:", 1)[-1]
    node.start()
    eventually("a healthy cluster", lambda: node.cli("status"))


def restore(items):
    node = Node("restored", "127.0.0.1", WORK, NEW)
    node.cli(f"backup restore {BACKUP} {node.flags}", input=PASSPHRASE)
    node.start()
    eventually("the restored node", node.is_ready)

    assert items[Configuration].objects(node) == items[Configuration].exported
    assert node.host_key() == items[Configuration].host_key
    items[StoredFiles].check(node)


def main(cleanup):
    stage("the previous release creates a cluster and its history")
    nodes = create_cluster(WORK, OLD)
    company = Company(nodes[0], WORK, TOOLS, cleanup)
    items = {kind: kind(company) for kind in ITEMS}
    for item in items.values():
        item.create(nodes[0])
        item.check(nodes[0])
    nodes[0].cli(f"backup create {BACKUP}", input=PASSPHRASE)

    with Traffic(company, nodes) as traffic:
        upgrade(nodes, items, traffic)

    stage("the previous release refuses to run the node now")
    refuse_downgrade(nodes[2])

    stage("the previous command line shows everything")
    nodes[1].program = OLD
    for item in items.values():
        item.check(nodes[1])

    stage("everything can still be used")
    for item in items.values():
        item.use(nodes[2])
    traffic.check_received()

    stage("this build restores the old backup")
    for node in nodes:
        node.stop()
    restore(items)


run("ip", "link", "set", "lo", "up")
with contextlib.ExitStack() as cleanup:
    try:
        main(cleanup)
    except Exception:
        for log in sorted(WORK.glob("*.log")):
            print(f"--- the end of {log.name}", *log.read_text().splitlines()[-25:], sep="\n", file=sys.stderr)
        raise
