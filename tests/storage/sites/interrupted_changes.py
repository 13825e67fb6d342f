"""Kills a node, or cuts off its site, while staggered sessions change files on Garage. Arguments select cases or faults.

Each file must have its old content or its new, and the new if that was acknowledged.
"""

import concurrent.futures
import contextlib
import functools
import itertools
import os
import re
import signal
import sys
import time

from faults import LARGE, ROUND_TRIP, in_parallel, others
from cluster import wait_until
from deployment import Deployment, succeeds
from sites import INDEXES, LOCAL, S3, three_sites

CASES = ["replace", "append", "rename", "name-taken", "transfer"]
FAULTS = ["kill", "cut-off"]
SESSIONS = 16


class Change:
    """A file, and a session that changes it."""

    def __init__(self, deployment, site, case, folder, number):
        self.case, self.number = case, number
        self.source, self.path = f"{folder}/in/{number:02}", f"{folder}/out/{number:02}"
        self.old, self.new = os.urandom(LARGE), os.urandom(LARGE)
        self.session = deployment.login(site)

        if case == "name-taken":
            self.other_session = deployment.login(others(site)[0])
        else:
            self.session.upload(self.path, self.old)

    def start(self):
        """Sends all but the last request. This follows all logins, because an upload that pauses is stored in another way."""
        match self.case:
            case "replace":
                self.finish = self.session.start_upload(self.path, self.new)
            case "append":
                self.finish = self.session.start_upload(self.path, self.new, "a")
                self.new = self.old + self.new
            case "rename":
                self.session.upload(self.source, self.new)
                self.finish = lambda: self.session.posix_rename(self.source, self.path)
            case "name-taken":
                self.finish = self.session.start_upload(self.path, self.new)
                self.other_session.upload(self.path, self.old)
            case "transfer":
                self.finish = self.session.start_upload(self.source, self.new)

    def run(self):
        time.sleep(self.number * ROUND_TRIP)
        self.is_acknowledged = succeeds(self.finish)

    def is_intact(self, session):
        found = session.download(self.path)
        if found == self.old and not self.is_acknowledged:
            is_kept = self.case != "rename" or session.download(self.source) == self.new
        else:
            is_kept = found == self.new

        # Garage serves the first block of a deleted version, but no range of it.
        return is_kept and succeeds(lambda: S3().request("GET", f"argosy/{self.path}", headers={"range": "bytes=1-"}))


def interrupt(deployment, site, fault, folder, changes):
    """Starts the fault when the site has stored a third of the changes, so that the latest is in its last round trip."""
    def etags():
        rows = deployment.garage.rows(site, f"argosy/{folder}/out/").values()
        return {etag for row in rows for etag in re.findall(rb"etag..([0-9a-f]{32})", row)}

    before = etags()
    with concurrent.futures.ThreadPoolExecutor(SESSIONS) as pool:
        results = pool.map(Change.run, changes)
        wait_until("the first changes", lambda: len(etags() - before) >= SESSIONS // 3, interval=0.005)

        # Either fault can take longer than a round trip to start, so no packet moves meanwhile.
        os.kill(deployment.sites.relay.pid, signal.SIGSTOP)
        with deployment.garage.disconnected(site, selector="") if fault == "cut-off" else contextlib.nullcontext():
            # A node that outlasts the outage of its site could hide a loss by repeating its request.
            deployment.kill(site)
            os.kill(deployment.sites.relay.pid, signal.SIGCONT)
        list(results)


def check(deployment, case, fault):
    folder = f"{case}-{fault}"
    deployment.create_folders(folder)
    site = deployment.create_transfer(folder, overwrite="replace") if case == "transfer" else LOCAL
    changes = in_parallel(functools.partial(Change, deployment, site, case, folder), range(SESSIONS), threads=8)

    # On a busy machine, none of the staggered changes is acknowledged before the fault.
    first, *staggered = changes
    first.start()
    first.run()
    assert first.is_acknowledged, "a change has failed without a fault"

    in_parallel(Change.start, staggered)
    interrupt(deployment, site, fault, folder, staggered)

    deployment.recover()
    deployment.garage.synchronize(f"argosy/{folder}/")
    sessions = [deployment.login(index) for index in INDEXES]
    if case == "transfer":
        wait_until("the transfer to finish", lambda: not sessions[0].files(f"{folder}/in"), seconds=120)

    lost = in_parallel(lambda session: {change.path for change in changes if not change.is_intact(session)}, sessions)
    acknowledged = sum(change.is_acknowledged for change in changes)
    deployment.report(f"{case}, {fault}, {acknowledged} of {SESSIONS} acknowledged", [f"lost {path}" for path in sorted(set.union(*lost))])


def main():
    selected = [pair for pair in itertools.product(CASES, FAULTS) if set(sys.argv[1:]) <= set(pair)]
    if not selected:
        sys.exit(f"usage: {sys.argv[0]} [{'|'.join(CASES)}] [{'|'.join(FAULTS)}]")

    with three_sites(ROUND_TRIP) as sites:
        deployment = Deployment(sites)
        for case, fault in selected:
            check(deployment, case, fault)
    deployment.finish()


main()
