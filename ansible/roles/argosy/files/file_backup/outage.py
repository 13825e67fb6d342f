"""Stops clients and jobs while files are added to a bucket. Garage has no conditional writes, so a restore could replace their files."""

import contextlib
import json

import cluster
from programs import Failure, argosy, wait_until
from storages import STAGING

# Names what a restore has stopped, so that the next one on any node starts it again after a crash.
RECORD = "stopped-by-restore"


def pause_jobs():
    argosy("node", "job", "pause")
    revision = cluster.status()["applied"]

    def is_enforced():
        return all((node.get("enforced") or 0) >= revision for node in cluster.status()["nodes"])

    if not wait_until(is_enforced, cluster.PROBE_TIMEOUT, 1):
        raise Failure("a node has not paused its jobs; see `argosy status`")


@contextlib.contextmanager
def outage(bucket, is_needed):
    """Afterwards starts only what a restore has stopped: a standby stays drained, and a restored cluster's jobs stay paused."""
    record = {"Bucket": bucket.bucket, "Key": f"{bucket.prefix}{STAGING}/{RECORD}"}
    stopped = {"jobs": False, "nodes": []}
    if bucket.has(f"{STAGING}/{RECORD}"):
        stopped = json.load(bucket.s3.get_object(**record)["Body"])
    nodes = {node["name"]: node.get("drained") for node in cluster.status()["nodes"]}
    if is_needed:
        if unreachable := [name for name, is_drained in nodes.items() if is_drained is None]:
            raise Failure(f"cannot drain {', '.join(unreachable)}; start or remove each node that is unreachable")
        stopped["jobs"] |= not argosy("node", "job", "list").get("pause")
        stopped["nodes"] = [name for name, is_drained in nodes.items() if not is_drained or name in stopped["nodes"]]
        bucket.s3.put_object(**record, Body=json.dumps(stopped).encode())
    try:
        if is_needed:
            print("pausing the jobs and draining every node; if this is interrupted, repeat the restore")
            if stopped["jobs"]:
                pause_jobs()
            for name in nodes:
                argosy("node", "drain", name)
        yield
    finally:
        # A node that has failed meanwhile must not keep the others out of service.
        commands = [["argosy", "node", "undrain", name] for name in nodes if name in stopped["nodes"]]
        commands += [["argosy", "node", "job", "resume"]] if stopped["jobs"] else []
        failed = []
        for command in commands:
            try:
                argosy(*command[1:])
            except cluster.ERRORS:
                failed.append(f"`{' '.join(command)}`")
        if failed:
            raise Failure(f"{', '.join(failed)} failed; correct the cause and repeat the restore")
        bucket.s3.delete_object(**record)
