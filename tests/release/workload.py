"""The objects and the client load with which releases are tested."""

import json
import os
import sys
import threading
import time
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]
sys.path.append(str(REPOSITORY / "tests/deployment"))

from machines import eventually, run

PASSWORD = "correct horse battery"
CURL = ["curl", "-fsS", "--noproxy", "*", "--insecure", "--max-time", "100", "--user", f"alice:{PASSWORD}"]


def objects(root):
    """Returns an account that uploads to a transfer."""
    home = {"storage": "files", "folder": "/alice", "grants": [{"allow": ["all"], "deny": ["links"]}]}
    transfer = {"source": {"storage": "files", "stable_for": "5s", "path": "/alice/in"}, "destinations": [{"storage": "files", "path": "/out", "overwrite": "rename"}], "after": "delete"}
    specs = [("storage", "files", {"root": root, "reserve": 0}), ("account", "alice", {"password": PASSWORD, "home": home}), ("transfer", "dispatch", transfer)]
    return [{"kind": kind, "name": name, "spec": spec} for kind, name, spec in specs]


def stage(name, started=time.monotonic()):
    print(f"[{time.monotonic() - started:3.0f} s] {name}", flush=True)


def wait_for_cluster(argosy, **expected):
    """Waits until three voters are healthy, and returns the status. `argosy` runs a command on a node."""
    def probe():
        status = json.loads(argosy("status -o json"))
        assert [node["voter"] for node in status["nodes"]] == [True] * 3 and expected.items() <= status.items(), status
        return status
    return eventually(f"a cluster with {expected}", probe, 300)


class Load:
    """Uploads files to the transfer without retrying, one connection each. One of the three clients takes ten seconds for each."""

    def __init__(self, choose_server, out):
        self.choose_server, self.out = choose_server, out
        self.sent, self.failures, self.stopping = {}, [], threading.Event()
        self.threads = [threading.Thread(target=self.work, args=[limit], daemon=True) for limit in ("10M", "10M", "20K")]

    def __enter__(self):
        for thread in self.threads:
            thread.start()

    def work(self, limit):
        while not self.stopping.wait(0.5):
            name, content = os.urandom(8).hex(), os.urandom(100_000).hex()
            try:
                run(*CURL, "--ftp-create-dirs", "--limit-rate", limit, "-T", "-", f"sftp://{self.choose_server()}/in/{name}", input=content)
                self.sent[name] = content
            except AssertionError as error:
                self.failures.append(f"{time.strftime('%T')} {error}")

    def __exit__(self, error, *_):
        self.stopping.set()
        for thread in self.threads:
            thread.join()
        if error:
            return
        assert not self.failures and len(self.sent) > 20, (len(self.sent), self.failures)
        delivered = lambda: {file.name: file.read_text() for file in self.out.iterdir() if not file.name.startswith(".")}
        eventually("each file to be delivered once", lambda: delivered() == self.sent)
        print(f"{len(self.sent)} uploads, none failed, and each was delivered once")
        for name in self.sent:
            (self.out / name).unlink()
