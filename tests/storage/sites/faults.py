"""Faults for the sites of tests/bench/sites.py. Importing this module makes that folder importable."""

import concurrent.futures
import contextlib
import itertools
import json
import pathlib
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[2] / "bench"))

from cluster import wait_until
from servers import run
from sites import ADDRESSES, INDEXES, OBJECTS, Garage

ROUND_TRIP = 0.02
# Garage keeps an object of less than 3,072 bytes in its metadata.
SMALL, LARGE = 3071, 5000


def others(site):
    return [index for index in INDEXES if index != site]


def in_parallel(function, items, threads=16):
    with concurrent.futures.ThreadPoolExecutor(threads) as pool:
        return list(pool.map(function, items))


class FaultyGarage(Garage):
    def __init__(self, sites):
        super().__init__(sites)
        self.start_nodelay_service()
        self.peers = [self.command(index, "node", "id", "--quiet") for index in INDEXES]

    @contextlib.contextmanager
    def disconnected(self, site, peers=None, selector="dport 3901"):
        """Breaks Garage's links from `site` to `peers`, by default to both. With an empty selector, no other packet passes either."""
        links = [(site, peer) for peer in peers or others(site)]
        ends = links + [link[::-1] for link in links]
        for near, far in ends:
            with self.sites.enter(near):
                run("ip", "rule", "add", "to", ADDRESSES[far], *selector.split(), "prohibit")
        # As garage-links.service does.
        for near, far in ends:
            with self.sites.enter(near):
                run("ss", "--tcp", "--kill", f"dst {ADDRESSES[far]} and ( sport 3901 or dport 3901 )")

        yield

        for near, far in ends:
            with self.sites.enter(near):
                run("ip", "rule", "delete", "to", ADDRESSES[far], *selector.split(), "prohibit")
        for near, far in ends:
            wait_until("Garage to reconnect", lambda: self.connect(near, far))

    def connect(self, near, far):
        """Returns whether a request gets through. Garage can take a closed connection for a working one until it uses it."""
        self.command(near, "node", "connect", self.peers[far])
        return self.workers(near, self.peers[far][:64])

    def workers(self, index, node):
        reply = json.loads(self.command(index, "json-api", "ListWorkers", json.dumps({"node": node, "body": {}})))
        return [worker for workers in reply["success"].values() for worker in workers]

    def half_writing(self, site, changes):
        """Lets only `site` store the last step of `changes`, which maps key prefixes to WRITTEN or DELETED.

        The databases of the other sites refuse it. That leaves the same state as a link that breaks in the request's last
        round trip, but does not depend on timing.
        """
        matches = " OR ".join(f"instr(NEW.k, x'{key.encode().hex()}') AND instr(NEW.v, x'{state.hex()}')" for key, state in changes.items())
        is_last_step = " AND ".join(f"NOT instr(NEW.v, x'{word.hex()}')" for word in (b"Uploading", b"Aborted"))
        return self.refusing(others(site), OBJECTS, f"({matches}) AND {is_last_step}")

    @contextlib.contextmanager
    def refusing(self, indexes, table, condition):
        triggers = list(itertools.product(indexes, ("INSERT", "UPDATE")))
        for index, event in triggers:
            self.sql(index, f"CREATE TRIGGER {table}_{event} BEFORE {event} ON {table} WHEN {condition} "
                            "BEGIN SELECT RAISE(ABORT, 'injected fault'); END")

        yield

        for index, event in triggers:
            self.sql(index, f"DROP TRIGGER {table}_{event}")

    def wait_until_half_written(self, site, changes):
        """Waits until each change has been stored by `site` and refused by both others."""
        def is_half_written(key, state):
            log = (self.folder / f"garage-{site}.log").read_text().splitlines()
            failures = [line for line in log if key in line and line.count("injected fault") == 2]
            # The row does not show a large PUT, which Garage aborts at once.
            if any("1 of 3" in line for line in failures):
                return True

            elsewhere = [row for index in others(site) for row in self.rows(index, key).values()]
            return failures and any(state in row and row not in elsewhere for row in self.rows(site, key).values())

        for key, state in changes.items():
            wait_until(f"{key} to be half-written", lambda: is_half_written(key, state))

    def has_spread_deletions(self, site):
        """Returns whether `site` has made the others discard the content of the versions that it has replaced."""
        return not self.sql(site, "SELECT 1 FROM tree_version_COLON_insert_queue LIMIT 1")

    def agrees(self, prefix):
        return self.rows(0, prefix) == self.rows(1, prefix) == self.rows(2, prefix)

    def synchronize(self, prefix):
        """Does the work of garage-sync.service, if the sites disagree about the keys that start with `prefix`."""
        def agree():
            if self.agrees(prefix):
                return True
            if self.is_idle():
                self.command(0, "repair", "--all-nodes", "--yes", "tables")

        wait_until("the sites to agree", agree, seconds=120, interval=0.5)

    def is_idle(self):
        """Returns whether no site compares its objects with the others. The next comparison starts ten minutes after the last."""
        return [worker["queueLength"] for worker in self.workers(0, "*") if worker["name"] == "object sync"] == [0, 0, 0]
