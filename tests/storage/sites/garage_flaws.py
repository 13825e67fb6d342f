"""Reproduces a flaw of docs/operations/garage-flaws.md on three Garage nodes. Needs root, but not Argosy."""

import argparse
import contextlib
import glob
import os
import statistics
import time

from faults import LARGE, ROUND_TRIP, FaultyGarage, in_parallel, others
from cluster import wait_until
from interrupted_requests import Trial, interrupt_all, read
from servers import run
from sites import LOCAL, S3, WRITTEN, Garage, Request, StatusError, three_sites


def half_write(garage, request):
    wait_until("Garage to end its synchronization", garage.is_idle)
    with garage.half_writing(LOCAL, {request.key: WRITTEN}), contextlib.suppress(StatusError):
        S3().request(*request)
    garage.wait_until_half_written(LOCAL, {request.key: WRITTEN})


def milliseconds(*request):
    started = time.perf_counter()
    S3().request(*request)
    return round(1000 * (time.perf_counter() - started))


def interrupted_put(sites):
    FaultyGarage(sites)
    trials, _, _ = interrupt_all(S3, "put", 100)
    print(in_parallel(Trial.outcome, trials).count("lost"), "of 100 objects have neither the old content nor the new")


def conditions(sites):
    Garage(sites)
    S3().request("PUT", "key", body=b"old")
    for condition in {"if-none-match": "*"}, {"if-match": '"other"'}:
        print(f"PUT with {condition}: {S3().request('PUT', 'key', body=b'new', headers=condition).status}, expected 412")


def copy_clock(sites):
    garage = FaultyGarage(sites)
    library, = glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")
    with garage.disconnected(0):
        garage.processes[0].kill()
        garage.processes[0].wait()
        garage.start_node(0, {}, ["env", f"LD_PRELOAD={library}", "FAKETIME=+30s", "FAKETIME_DONT_FAKE_MONOTONIC=1"])

    S3().request("PUT", "source", body=b"new")
    with sites.enter(0):
        wait_until("the node to start", lambda: S3().request("PUT", "key", body=b"old"))
    print(f"copy: {S3().request(*S3().copy_request('source', 'key')).status}; content: {read(S3(), 'key')}")


def read_repair(sites):
    garage = FaultyGarage(sites)
    S3().request("PUT", "key", body=b"old")
    wait_until("the sites to agree", lambda: garage.agrees("key"))
    half_write(garage, Request("PUT", "key", body=b"new"))

    for absent in 0, LOCAL, 1, LOCAL:
        with garage.disconnected(absent), sites.enter(others(absent)[0]):
            print(f"without site {absent}: {read(S3(), 'key')}")


def old_version(sites):
    garage = FaultyGarage(sites)
    trial = Trial(S3, "copy")
    half_write(garage, trial.request)

    def is_unreadable():
        with garage.disconnected(LOCAL), sites.enter(0):
            return trial.outcome() == "lost"

    wait_until("the deletion of the old version to spread", is_unreadable)
    print(f"without site {LOCAL}: neither the old content nor the new")

    garage.synchronize(trial.key)
    with garage.disconnected(LOCAL), sites.enter(0):
        print("after `garage repair tables`:", trial.outcome())


def abort(sites):
    garage = FaultyGarage(sites)
    trial = Trial(S3, "completion")
    # A broken link would also hold back the deletion of the upload, which follows its completion.
    with garage.refusing(others(LOCAL), "tree_multipart_upload_COLON_table", "TRUE"):
        half_write(garage, trial.request)
        print("after a completion that one site has stored:", trial.outcome())
        with garage.disconnected(LOCAL), sites.enter(0):
            print("abort at the other sites:", S3().request(*trial.abort).status)

    garage.synchronize(trial.key)
    print("after `garage repair tables`:", trial.outcome())


def listing(sites):
    garage = FaultyGarage(sites)
    S3().request("PUT", "key", body=b"old")
    wait_until("the sites to agree", lambda: garage.agrees("key") and garage.is_idle())
    with garage.disconnected(LOCAL), sites.enter(0):
        S3().request("DELETE", "key")

    print(f"content: {read(S3(), 'key')}; listed: {b'<Key>key<' in S3().request('GET', '', 'list-type=2').content}")


def nodelay(sites):
    def measure(label):
        print(label, statistics.median(milliseconds("PUT", "key", "", os.urandom(LARGE)) for _ in range(51)), "ms for a PUT")

    garage = Garage(sites)
    measure("without TCP_NODELAY:")
    garage.start_nodelay_service()
    measure("with TCP_NODELAY:")


def silent_peer(sites):
    garage = Garage(sites)
    with sites.enter(0):
        run("ip", "address", "flush", "wan")

    started = time.monotonic()
    wait_until("Garage to notice", lambda: "FAILED NODES" in garage.command(LOCAL, "status"), seconds=240, interval=1)
    print(f"the peer counts as failed after {time.monotonic() - started:.0f} s")


def unmounted(sites):
    data = sites.folder / f"garage-{LOCAL}/data"
    run("mount", "--mkdir", "-t", "tmpfs", "tmpfs", data)
    Garage(sites)
    run("umount", "--lazy", data)

    S3().request("PUT", "key", body=os.urandom(LARGE))
    wait_until("a block", lambda: list(data.glob("*/*/*")))
    print("a block was written beneath the mount point")


def main():
    functions = interrupted_put, conditions, copy_clock, read_repair, old_version, abort, listing, nodelay, silent_peer, unmounted
    flaws = {function.__name__.replace("_", "-"): function for function in functions}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("flaw", choices=flaws)
    reproduce = flaws[parser.parse_args().flaw]

    with three_sites(ROUND_TRIP) as sites:
        reproduce(sites)


main()
