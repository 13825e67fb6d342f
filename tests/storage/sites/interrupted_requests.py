"""Cuts off each kind of request that changes an object, at times spread over its duration, and reads what is left.

Fails if a request that Argosy sends to existing keys leaves neither the old content nor the new. Needs root, but not Argosy.
`minio`, which has three servers, is known to fail.
"""

import argparse
import base64
import collections
import contextlib
import email.utils
import hmac
import http.client
import os
import select
import statistics
import sys
import time
import urllib.parse

from faults import LARGE, ROUND_TRIP, SMALL, FaultyGarage, in_parallel
from cluster import wait_until
from sites import ADDRESSES, BUCKET, INDEXES, KEY_ID, LOCAL, S3, S3_ADDRESS, SECRET, TOOLS, Request, StatusError, three_sites

KINDS = ["small-put", "put", "copy", "create", "part", "abort", "completion", "completion-abort", "delete"]
# Argosy does not send these to a key that may exist.
AVOIDED = {"garage": ["put", "part", "completion", "completion-abort"]}
THREADS = 4


class Azure(S3):
    """Blocks take the place of parts. An upload is neither created nor aborted."""

    root = f"/account/{BUCKET}"

    def sign(self, method, path, query, headers):
        headers = {"x-ms-date": email.utils.formatdate(usegmt=True), "x-ms-version": "2023-11-03", **headers}
        if not query and "x-ms-copy-source" not in headers:
            headers["x-ms-blob-type"] = "BlockBlob"

        lines = [method, "", "", str(headers["content-length"] or ""), *[""] * 7, headers.get("range", "")]
        lines += [f"{name}:{headers[name]}" for name in sorted(headers) if name.startswith("x-ms-")]
        lines += [f"/account{path}", *map(":".join, urllib.parse.parse_qsl(query))]
        signature = hmac.digest(base64.b64decode(SECRET), "\n".join(lines).encode(), "sha256")
        return {"authorization": f"SharedKey account:{base64.b64encode(signature).decode()}", **headers}

    def create_upload(self, key):
        return "AAAA"

    def copy_request(self, source, key):
        return Request("PUT", key, headers={"x-ms-copy-source": f"http://{S3_ADDRESS}{self.root}/{source}"})

    def part_request(self, key, upload, number, body):
        return Request("PUT", key, f"blockid={upload}&comp=block", body)

    def completion_request(self, key, upload, etags):
        return Request("PUT", key, "comp=blocklist", f"<BlockList><Latest>{upload}</Latest></BlockList>".encode())


def start_minio(sites, indexes=INDEXES):
    env = {"MINIO_ROOT_USER": KEY_ID, "MINIO_ROOT_PASSWORD": SECRET, "MINIO_UPDATE": "off", "MINIO_BROWSER": "off",
           "MINIO_CI_CD": "on", "HOME": sites.folder}
    drives = [f"http://{ADDRESSES[index]}:3900{sites.folder}/data-{index}" for index in indexes] if len(indexes) > 1 else [sites.folder / "data"]
    for index in indexes:
        sites.spawn(index, "minio", [TOOLS / "minio/bin/minio", "server", "--quiet", "--address", ":3900", *drives], env=env)


def start_seaweedfs(sites):
    """Every site has a copy of the content. The master and the filer are at the local site."""
    server = ["server", "-s3", "-s3.port=3900", "-s3.port.iceberg=0", "-master.telemetry=false", "-master.volumeSizeLimitMB=64",
              "-master.defaultReplication=200", "-volume.max=100"]
    for index in INDEXES:
        folder = sites.folder / f"data-{index}"
        folder.mkdir()
        # SeaweedFS takes a server with its own port for itself.
        volume = ["volume", f"-master={ADDRESSES[LOCAL]}:9333", "-max=100", f"-port={8081 + index}"]
        command = [TOOLS / "seaweedfs/bin/weed", "-logtostderr", *(server if index == LOCAL else volume),
                   "-dir=.", f"-ip={ADDRESSES[index]}", "-ip.bind=0.0.0.0", f"-dataCenter=site-{index}"]
        sites.spawn(index, "seaweedfs", command, cwd=folder, env={"AWS_ACCESS_KEY_ID": KEY_ID, "AWS_SECRET_ACCESS_KEY": SECRET})


def start_azurite(sites):
    command = [TOOLS / "azurite/node_modules/.bin/azurite-blob", "--blobPort", "3900", "--inMemoryPersistence",
               "--disableTelemetry", "--skipApiVersionCheck", "--silent"]
    sites.spawn(LOCAL, "azurite", command, cwd=sites.folder, env=dict(os.environ, AZURITE_ACCOUNTS=f"account:{SECRET}"))


STORES = {"garage": FaultyGarage, "minio": start_minio, "minio-single": lambda sites: start_minio(sites, [LOCAL]),
          "seaweedfs": start_seaweedfs, "azurite": start_azurite}


def accepts_writes(client):
    with contextlib.suppress(StatusError):
        client().request("PUT", "", "restype=container" if client is Azure else "")
    return client().request("PUT", "ready", body=os.urandom(LARGE))


def read(store, key, headers=None):
    """Returns the content, None if there is no object, or the error."""
    try:
        return store.request("GET", key, headers=headers).content
    except (StatusError, http.client.IncompleteRead) as error:
        return None if getattr(error, "errno", None) == 404 else error


class Trial:
    """An object, and one request that changes it."""

    def __init__(self, client, kind):
        self.client, self.kind = client, kind
        self.key = f"{kind}/{os.urandom(8).hex()}"
        self.old = os.urandom(LARGE)
        self.new = None if kind == "delete" else os.urandom(SMALL if kind == "small-put" else LARGE)

        store = client()
        store.request("PUT", self.key, body=self.old)
        self.request = self.prepare(store)

    def prepare(self, store):
        match self.kind:
            case "small-put" | "put":
                return Request("PUT", self.key, body=self.new)
            case "copy":
                store.request("PUT", f"source/{self.key}", body=self.new)
                return store.copy_request(f"source/{self.key}", self.key)
            case "create":
                return Request("POST", self.key, "uploads=")
            case "delete":
                return Request("DELETE", self.key)

        upload = store.create_upload(self.key)
        self.abort = Request("DELETE", self.key, f"uploadId={upload}")
        part = store.part_request(self.key, upload, 1, self.new)
        if self.kind == "part":
            return part

        etag = store.request(*part).headers["etag"]
        return self.abort if self.kind == "abort" else store.completion_request(self.key, upload, [etag])

    def measure(self):
        started = time.perf_counter()
        self.client().request(*self.request)
        return time.perf_counter() - started

    def interrupt(self, seconds, truncate=False):
        """Closes the connection after `seconds`, and returns whether that was before the response."""
        request = self.request
        if truncate and request.body:
            request = request._replace(body=request.body[:-100], headers={"content-length": len(request.body)})

        store = self.client()
        store.send(*request)
        answered = select.select([store.connection.sock], [], [], seconds)[0]
        store.connection.close()

        if self.kind == "completion-abort":
            with contextlib.suppress(StatusError):
                store.request(*self.abort)
        return not answered

    def outcome(self):
        # Garage serves the first block of a deleted version, but no range of it.
        found = read(self.client(), self.key), read(self.client(), self.key, {"range": "bytes=1-"})
        for name, content in ("old", self.old), ("new", self.new):
            if found == (content, content and content[1:]):
                return name

        print(f"{self.key}: {found[1] or 'not found'!s:.200}", file=sys.stderr)
        return "lost"


def interrupt_all(client, kind, count):
    """Returns the trials, the duration of a whole request, and how many were cut off. Every tenth lacks the end of its body."""
    trials = in_parallel(lambda _: Trial(client, kind), range(count + 2 * THREADS))
    duration = statistics.median(in_parallel(Trial.measure, trials[count:], THREADS))

    cut = in_parallel(lambda number: trials[number].interrupt(1.3 * duration * number / count, number % 10 == 0), range(count), THREADS)
    return trials[:count], duration, sum(cut)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("store", choices=STORES)
    parser.add_argument("--kinds", nargs="+", choices=KINDS, default=KINDS)
    parser.add_argument("--trials", type=int, default=100, help="for each kind")
    options = parser.parse_args()
    client = Azure if options.store == "azurite" else S3
    kinds = [kind for kind in options.kinds if client is S3 or kind not in ("create", "abort", "completion-abort")]

    unsafe = []
    with three_sites(ROUND_TRIP) as sites:
        servers = STORES[options.store](sites)
        wait_until("the store to accept writes", lambda: accepts_writes(client), seconds=120)
        results = {kind: interrupt_all(client, kind, options.trials) for kind in kinds}

        if options.store == "garage":
            # Otherwise the outcome of a half-written change would depend on the sites that answer.
            servers.synchronize("")

        row = "{:18}{:>8}{:>9}{:>6}{:>6}{:>6}".format
        print(row(options.store, "ms", "cut off", "old", "new", "lost"))
        for kind, (trials, duration, cut) in results.items():
            counts = collections.Counter(in_parallel(Trial.outcome, trials, THREADS))
            print(row(kind, f"{1000 * duration:.1f}", cut, counts["old"], counts["new"], counts["lost"]))
            if counts["lost"] and kind not in AVOIDED.get(options.store, []):
                unsafe.append(kind)

    if unsafe:
        sys.exit(f"neither the old content nor the new is left after: {', '.join(unsafe)}")


if __name__ == "__main__":
    main()
