"""Prints how long downloads at the sound sites pause when a site stops answering, after its packets have been delayed for a while.

The delays raise TCP's retransmission timeout, as a busy machine does. An argument names another version of garage-links.service.
"""

import contextlib
import os
import pathlib
import re
import signal
import sys
import threading
import time

import faults
from deployment import Deployment, succeeds
from servers import run
from sites import INDEXES, ROLE, three_sites

SILENT_SITE = 0
DELAYS = [0.3, 0.6, 1.0, 1.5]


def links_command(unit):
    text = unit.read_text().replace("\\\n", "").replace("$$", "$")
    return ["sh", "-c", re.search(r"ExecStart=/bin/sh -c '(.*)'", text)[1]]


def download_until(stopping, session, content, times):
    def download():
        while not stopping.is_set():
            if session.download("file") == content:
                times.append(time.monotonic())

    succeeds(download)


def main():
    unit = pathlib.Path(sys.argv[1]) if sys.argv[1:] else ROLE / "files/garage-links.service"
    with three_sites(faults.ROUND_TRIP) as sites, contextlib.ExitStack() as cleanup:
        deployment = Deployment(sites)
        content = os.urandom(faults.LARGE)
        deployment.login(SILENT_SITE).upload("file", content)
        for index in INDEXES:
            sites.spawn(index, "links", links_command(unit))

        stopping = threading.Event()
        cleanup.callback(stopping.set)
        times = {site: [] for site in faults.others(SILENT_SITE)}
        for site, own in times.items():
            threading.Thread(target=download_until, args=(stopping, deployment.login(site), content, own), daemon=True).start()

        for delay in DELAYS:
            time.sleep(0.05)
            os.kill(sites.relay.pid, signal.SIGSTOP)
            time.sleep(delay)
            os.kill(sites.relay.pid, signal.SIGCONT)
        time.sleep(0.05)

        with sites.enter(SILENT_SITE):
            run("ip", "address", "flush", "wan")
        silent_since = time.monotonic()
        print(*re.findall(r"10\.0\.0\.\d:3901 .*? (rto:\d+)", run("ss", "-HOtin", "dport", ":3901").stdout))
        time.sleep(45)

        for site, own in times.items():
            later = [silent_since, *(when for when in own if when > silent_since), time.monotonic()]
            print(f"site {site}: longest pause {max(end - start for start, end in zip(later, later[1:], strict=False)):.1f} s")


main()
