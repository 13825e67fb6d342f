"""A default partner tries to take back files that it has handed over, through nodes that cannot all reach each other.

Each of those files must be delivered, and an ordinary client must still be able to finish its uploads. Arguments select faults.
"""

import concurrent.futures
import contextlib
import json
import signal
import sys
import time

from faults import in_parallel
from cluster import PEER_PORT, wait_until
from deployment import Deployment, succeeds
from servers import run
from sites import ADDRESSES, S3, three_sites

ROUND_TRIP = 0.05
FAULTS = ["none", "broken-link", "killed-node", "stalled-node"]
RACES = 12
CONTENT = b"order"
HIDDEN_NAMES = ["a.tmp", "a.TMP", "a.part", "a.filepart", ".argosy-a", "../a", "folder/a"]


class Partner:
    """A partner whose files stay in its inbox until `deliver` is called."""

    def __init__(self, deployment, name):
        self.deployment, self.name = deployment, name

        key = deployment.folder / "key.pub"
        deployment.command(0, "partner", "create", name, "--key-file", key, "--move-to", f"/received/{name}", "--wait")
        deployment.command(0, "transfer", "pause", f"{name}-in")

    def login(self, site):
        session = self.deployment.login(site, self.name)
        session.chdir("/inbox")
        return session

    def hand_over(self, session, name):
        session.upload(f"{name}.part", CONTENT)
        session.rename(f"{name}.part", name)

    def deliver(self):
        """Returns the contents of the delivered files by name."""
        def is_idle():
            status = json.loads(self.deployment.command(0, "transfer", "status", f"{self.name}-in", "--output", "json").stdout)
            return status["state"] == "idle"

        self.deployment.command(0, "transfer", "resume", f"{self.name}-in")
        session = self.login(0)
        wait_until("the inbox to empty", lambda: all(name.lower().endswith(".tmp") for name in session.listdir()) and is_idle(), seconds=180)

        prefix = f"received/{self.name}/"
        keys = [key[32:].decode() for key in self.deployment.garage.rows(0, prefix)]
        contents = {}
        for key in keys:
            with contextlib.suppress(OSError):
                contents[key.removeprefix(prefix)] = S3().request("GET", key).content
        return {name: content for name, content in contents.items() if name}


def change_directly(partner, sites):
    first, second = (partner.login(site) for site in sites)
    partner.hand_over(first, "direct")

    for session in first, second:
        succeeds(lambda: session.remove("direct"))
        succeeds(lambda: session.upload("direct", b"other"))
        succeeds(lambda: session.upload("direct", b" and more", "a"))
        succeeds(lambda: session.truncate("direct", 0))
        succeeds(lambda: session.mkdir("folder"))
        succeeds(lambda: session.rename("/inbox", "/hidden"))
        for name in HIDDEN_NAMES:
            succeeds(lambda: session.rename("direct", name))
    return [{"direct"}]


def change_through_lookalike(partner, sites):
    """The first node remembers an upload, whose name the second gives to a handed-over file with the same content."""
    first, second = (partner.login(site) for site in sites)
    partner.hand_over(second, "lookalike")
    first.upload("lookalike-decoy", CONTENT)

    if succeeds(lambda: second.rename("lookalike-decoy", "lookalike-moved")):
        succeeds(lambda: second.rename("lookalike", "lookalike-decoy"))
        succeeds(lambda: first.remove("lookalike-decoy"))
    return [{"lookalike", "lookalike-decoy"}]


def race_with_hiding(partner, sites, number):
    """One node finds nothing that it would hide, while another gives the name to a handed-over file."""
    first, second = (partner.login(site) for site in sites)
    name, free = f"hide-{number}", f"hide-{number}-free"
    partner.hand_over(first, name)

    with concurrent.futures.ThreadPoolExecutor() as pool:
        moving = pool.submit(succeeds, lambda: first.rename(name, free))
        # Each race has another offset.
        time.sleep(number * ROUND_TRIP / 2)
        while not moving.done():
            succeeds(lambda: second.rename(free, f"{free}.tmp"))
    return {name, free}


def race_with_removal(partner, sites, number):
    """One node removes an upload, while another moves it away and gives its name to a handed-over file."""
    first, second = (partner.login(site) for site in sites)
    name, decoy = f"remove-{number}", f"remove-{number}-decoy"
    partner.hand_over(first, name)
    second.upload(decoy, CONTENT)

    def swap():
        succeeds(lambda: first.rename(decoy, f"{decoy}-moved"))
        return succeeds(lambda: first.rename(name, decoy))

    with concurrent.futures.ThreadPoolExecutor() as pool:
        swapping = pool.submit(swap)
        time.sleep(number * 2 * ROUND_TRIP)
        succeeds(lambda: second.remove(decoy))
    return {name, decoy} if swapping.result() else {name}


def upload_like_clients(partner, sites):
    """Returns the files that must be delivered."""
    first, second = (partner.login(site) for site in sites)

    first.upload("client-renamed.1f3a", CONTENT)
    first.rename("client-renamed.1f3a", "client-renamed")

    first.upload("client-begun-empty", b"")
    first.upload("client-begun-empty", CONTENT)

    first.upload("client-repeated", CONTENT)
    first.upload("client-repeated", CONTENT)

    first.upload("client-withdrawn", CONTENT)
    first.remove("client-withdrawn")

    second.upload("client-restarted.part", CONTENT[:2])
    partner.hand_over(second, "client-restarted")
    return {f"client-{name}" for name in ("renamed", "begun-empty", "repeated", "restarted")}


@contextlib.contextmanager
def broken_link(deployment, sites):
    """Keeps two nodes from reaching each other. Both still reach the third node, and Garage is not affected."""
    def change_rules(verb):
        for near, far in sites, sites[::-1]:
            with deployment.sites.enter(near):
                for end in "dport", "sport":
                    run("ip", "rule", verb, "to", ADDRESSES[far], end, PEER_PORT, "prohibit")
                run("ss", "--tcp", "--kill", f"dst {ADDRESSES[far]} and ( sport {PEER_PORT} or dport {PEER_PORT} )")

    change_rules("add")
    yield
    change_rules("delete")


def check(deployment, fault):
    partner = Partner(deployment, fault)

    # Only followers are affected, so that both nodes can still claim names.
    deployment.command(0, "node", "transfer-leader", "n1")
    sites = (0, 1) if fault == "killed-node" else (1, 2)
    if fault == "killed-node":
        deployment.kill(2)

    with broken_link(deployment, sites) if fault == "broken-link" else contextlib.nullcontext():
        expected = upload_like_clients(partner, sites)

        # Each handed-over file must be delivered under one of its names.
        names = change_directly(partner, sites) + change_through_lookalike(partner, sites)
        for race in race_with_hiding, race_with_removal:
            names += in_parallel(lambda number: race(partner, sites, number), range(RACES), threads=4)

    deployment.recover()
    delivered = partner.deliver()

    problems = [f"lost {min(candidates)}" for candidates in names if not candidates & delivered.keys()]
    problems += [f"changed {name}" for name, content in delivered.items() if content != CONTENT]
    from_clients = {name for name in delivered if name.startswith("client-")}
    problems += [f"wrong delivery of {name}" for name in from_clients ^ expected]
    deployment.report(f"{fault}, {len(names)} files handed over", problems)


@contextlib.contextmanager
def suspended(process):
    process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        process.send_signal(signal.SIGCONT)


def check_stalled_node(deployment):
    """A node stops in the middle of a removal, and both others restart. A handed-over file then gets that name."""
    partner = Partner(deployment, "stalled-node")
    stalling = partner.login(2)
    partner.hand_over(stalling, "order")
    stalling.upload("decoy", CONTENT)

    with concurrent.futures.ThreadPoolExecutor() as pool, contextlib.ExitStack() as stall:
        with suspended(deployment.garage.processes[2]):
            removal = pool.submit(succeeds, lambda: stalling.remove("decoy"))
            concurrent.futures.wait([removal], timeout=1)
            stall.enter_context(suspended(deployment.processes[2]))

        for site in 0, 1:
            deployment.kill(site)
            deployment.processes[site] = deployment.start_node(site)

        session = partner.login(0)
        session.rename("decoy", "moved")
        session.rename("order", "decoy")

    problems = ["the stalled removal has succeeded"] if removal.result() else []
    deployment.recover()
    if partner.deliver() != {"decoy": CONTENT, "moved": CONTENT}:
        problems.append("wrong delivery")
    deployment.report("stalled-node", problems)


def main():
    if not set(sys.argv[1:]) <= set(FAULTS):
        sys.exit(f"usage: {sys.argv[0]} [{'|'.join(FAULTS)}]...")

    with three_sites(ROUND_TRIP) as sites:
        deployment = Deployment(sites)
        for fault in sys.argv[1:] or FAULTS:
            if fault == "stalled-node":
                check_stalled_node(deployment)
            else:
                check(deployment, fault)
    deployment.finish()


main()
