"""What the backup and the restore ask the node."""

import subprocess

from boto3.exceptions import Boto3Error
from botocore.exceptions import BotoCoreError, ClientError
from programs import Failure, argosy
from storages import is_supported

# Seconds that a new node gets to probe a storage.
PROBE_TIMEOUT = 60
# The failures that are not bugs.
ERRORS = (Failure, OSError, subprocess.TimeoutExpired, Boto3Error, BotoCoreError, ClientError)


def status():
    return argosy("status", accept=None)


def storages():
    """Returns the spec of each storage that can be copied."""
    return {item["name"]: item["spec"] for item in argosy("storage", "list") if is_supported(item["spec"])}


def storage_state(name):
    """Returns the result of this node's latest probe."""
    current = status()
    own = next(node for node in current["nodes"] if node["name"] == current["node"]["name"])
    return own["storages"].get(name, {}).get("state")


def lacks_files(name):
    """Returns whether the cluster was restored, and still waits for the files of the storage."""
    findings = status()["findings"]
    return any(finding.get("subject") == f"storage/{name}" and finding["severity"] == "problem" for finding in findings)


def storage_keys(name, states):
    keys = argosy("storage", "key", "list")
    return {key["name"] for key in keys if key["spec"]["storage"] == name and key["spec"]["state"] in states}
