"""Tests Argosy against changes that only one of Garage's three sites has stored. An argument selects a case.

Garage reads two sites and repairs neither, so such a change comes and goes with the sites that answer.
"""

import concurrent.futures
import contextlib
import functools
import os
import sys

from faults import LARGE, ROUND_TRIP, SMALL, in_parallel, others
from cluster import wait_until
from deployment import Deployment, succeeds
from sites import DELETED, INDEXES, LOCAL, OBJECTS, S3, WRITTEN, three_sites

SIZES = SMALL, LARGE
IN_PARTS = 9 << 20


def half_write(deployment, site, states, actions, kill=False):
    """Runs the actions, and lets Garage work again when the paths in `states` are half-written. Returns which succeeded."""
    garage = deployment.garage
    changes = {f"argosy/{path}": state for path, state in states.items()}
    wait_until("Garage to end its synchronization", garage.is_idle)

    with concurrent.futures.ThreadPoolExecutor(len(actions)) as pool:
        with garage.half_writing(site, changes):
            results = pool.map(succeeds, actions)
            garage.wait_until_half_written(site, changes)
            if kill:
                deployment.kill(site)
        return list(results)


def check_each_pair(deployment, find_problems):
    problems = []
    for absent in reversed(INDEXES):
        with deployment.garage.disconnected(absent):
            problems += [f"{problem} without site {absent}" for problem in find_problems(deployment.login(others(absent)[0]))]
    return problems


def differences(expected, session):
    return [f"{path} differs" for path, content in expected.items() if session.download(path) != content]


def acknowledged(deployment, folder):
    """An acknowledged change survives the absence of any one site."""
    states, expected = {}, {}

    def prepare(kind, size):
        session = deployment.login(LOCAL)
        source, path = f"{folder}/in/{kind}-{size}", f"{folder}/out/{kind}-{size}"
        content = expected[path] = os.urandom(size)

        if kind.startswith("rename"):
            session.upload(source, content)
            states.update({source: DELETED} if kind == "rename-source" else {path: WRITTEN})
            expected[source] = None
            return lambda: session.rename(source, path)

        old = os.urandom(size // 2 if kind == "append" else size)
        if kind in ("replace", "append", "delete"):
            session.upload(path, old)
        if kind == "delete":
            states[path], expected[path] = DELETED, None
            return lambda: session.remove(path)

        states[path] = WRITTEN
        if kind == "append":
            expected[path] = old + content[len(old):]
            return session.start_upload(path, content[len(old):], "a")
        return session.start_upload(path, content, "wx" if kind == "exclusive" else "w")

    kinds = "delete", "rename-source", "rename-target", "replace", "append", "create", "exclusive"
    cases = [(kind, size) for kind in kinds for size in SIZES]
    actions = in_parallel(lambda case: prepare(*case), cases, threads=8)
    # A write that is still on its way to the third site must not be taken for the half-written one.
    wait_until("the sites to agree", lambda: deployment.garage.agrees(f"argosy/{folder}/"))

    results = half_write(deployment, LOCAL, states, actions)
    refused = [f"{case} was refused" for case, result in zip(cases, results) if not result]
    return refused + check_each_pair(deployment, functools.partial(differences, expected))


@contextlib.contextmanager
def losing_site(deployment, folder, states, actions):
    """Runs the actions, and cuts off the only site that has their changes once the others have discarded the old content."""
    garage = deployment.garage
    changes = {f"argosy/{path}": state for path, state in states.items()}
    wait_until("the sites to agree", lambda: garage.agrees(f"argosy/{folder}/"))
    wait_until("Garage to end its synchronization", garage.is_idle)

    with concurrent.futures.ThreadPoolExecutor(len(actions)) as pool, contextlib.ExitStack() as lost:
        with garage.half_writing(LOCAL, changes):
            pool.map(succeeds, actions)
            garage.wait_until_half_written(LOCAL, changes)
            deployment.kill(LOCAL)
            wait_until("the old content to be discarded", lambda: garage.has_spread_deletions(LOCAL))
            lost.enter_context(garage.disconnected(LOCAL))
        yield


def responds(deployment, method, path):
    """Asks Garage for the first byte of a file. A download would fail only after its retries."""
    with deployment.sites.enter(0):
        return succeeds(lambda: S3().request(method, f"argosy/{path}", headers={"range": "bytes=0-0"}))


def site_destroyed(deployment, folder):
    """The only site that has a replacement is lost."""
    expected = {}

    def prepare(kind, size):
        session = deployment.login(LOCAL)
        source, path = f"{folder}/in/{kind}-{size}", f"{folder}/out/{kind}-{size}"
        old, new = os.urandom(LARGE), os.urandom(size)
        session.upload(path, old)
        expected[path] = old + new if kind == "append" else new

        if kind == "rename":
            session.upload(source, new)
            return lambda: session.posix_rename(source, path)
        return session.start_upload(path, new, "a" if kind == "append" else "w")

    cases = [(kind, size) for kind in ("replace", "append", "rename") for size in SIZES] + [("replace", IN_PARTS)]
    actions = in_parallel(lambda case: prepare(*case), cases, threads=8)

    with losing_site(deployment, folder, dict.fromkeys(expected, WRITTEN), actions):
        for path in expected:
            wait_until(f"{path} to be repaired", lambda: responds(deployment, "GET", path), seconds=120, interval=0.5)
        problems = differences(expected, deployment.login(0))

    deployment.recover()
    return problems + check_each_pair(deployment, functools.partial(differences, expected))


def stale_record(deployment, folder):
    """The record of an earlier replacement does not undo a deletion whose only site is lost."""
    garage = deployment.garage
    path = f"{folder}/out/file"

    session = deployment.login(LOCAL)
    session.upload(path, os.urandom(LARGE))
    with garage.refusing(INDEXES, OBJECTS, f"instr(NEW.k, x'{b'/upload-data/'.hex()}') AND instr(NEW.v, x'{DELETED.hex()}')"):
        session.upload(path, os.urandom(LARGE))

    with losing_site(deployment, folder, {path: DELETED}, [lambda: session.remove(path)]):
        wait_until("the deletion to be completed", lambda: not responds(deployment, "HEAD", path), seconds=120, interval=0.5)

    deployment.recover()
    return check_each_pair(deployment, functools.partial(differences, {path: None}))


def exclusive(deployment, folder, kill):
    """A second client creates the same names at sites that may not know of the first."""
    first = {f"{folder}/out/{size}": os.urandom(size) for size in SIZES}
    actions = [deployment.login(LOCAL).start_upload(path, content, "wx") for path, content in first.items()]
    results = half_write(deployment, LOCAL, dict.fromkeys(first, WRITTEN), actions, kill)

    problems, winners = [], {}
    with deployment.garage.disconnected(LOCAL):
        session = deployment.login(0)
        for path, first_has_won in zip(first, results):
            second = os.urandom(LARGE)
            create = functools.partial(succeeds, lambda: session.upload(path, second, "wx"))
            winners[path] = first[path] if first_has_won else second
            if not first_has_won:
                wait_until("the claim of the first client to end", create, interval=0.5)
            elif create():
                problems.append(f"{path} has two winners")

    deployment.recover()
    return problems + check_each_pair(deployment, functools.partial(differences, winners))


def transfer(deployment, folder, kill, is_visible=True):
    """The publication or the removal is half-written. `is_visible` says whether the node that continues reads that site."""
    garage = deployment.garage
    # A second delivery would get another name.
    site = deployment.create_transfer(folder, name="{name}.{uuid}")
    near, far = others(site)

    files = {f"{step}-{size}": os.urandom(size) for step in ("publication", "removal") for size in SIZES}
    states = {f"{folder}/out/publication-{size}": WRITTEN for size in SIZES} | {f"{folder}/in/removal-{size}": DELETED for size in SIZES}
    actions = [deployment.login(site).start_upload(f"{folder}/in/{name}", content) for name, content in files.items()]
    assert all(half_write(deployment, site, states, actions, kill)), "an upload has failed"

    def find_problems(session):
        wait_until("the sources to be removed", lambda: not session.files(f"{folder}/in"), seconds=90, interval=0.5)
        wait_until("the transfer to finish", lambda: deployment.command(near, "transfer", "run", folder, "--wait"))
        return count_deliveries(session)

    def count_deliveries(session):
        delivered = list(session.files(f"{folder}/out").values())
        problems = [f"{name} is delivered {delivered.count(content)} times" for name, content in files.items() if delivered.count(content) != 1]
        return problems + [f"the source {name} is back" for name in session.files(f"{folder}/in")]

    with garage.disconnected(near, [far]) if is_visible else garage.disconnected(site):
        problems = find_problems(deployment.login(near))

    deployment.recover()
    return problems + check_each_pair(deployment, count_deliveries)


CASES = {
    "acknowledged": acknowledged,
    "site-destroyed": site_destroyed,
    "stale-record": stale_record,
    "exclusive": functools.partial(exclusive, kill=False),
    "exclusive-killed": functools.partial(exclusive, kill=True),
    "transfer": functools.partial(transfer, kill=False),
    "transfer-killed": functools.partial(transfer, kill=True),
    "transfer-site-lost": functools.partial(transfer, kill=True, is_visible=False),
}


def main():
    with three_sites(ROUND_TRIP) as sites:
        deployment = Deployment(sites)
        for case in sys.argv[1:] or CASES:
            deployment.recover()
            deployment.create_folders(case)
            deployment.report(case, CASES[case](deployment, case))
    deployment.finish()


main()
