"""Creates the bucket and the access key in Garage, and the storage in Argosy."""

import json
import socket

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.argosy.cluster.plugins.module_utils import garage, node

DOCUMENTATION = """
module: garage_storage
short_description: Create the bucket, the access key and the Argosy storage
description: The key does not pass through the control node. Other fields of the storage keep their values.
author: The Argosy authors
options:
  failover: {description: Let each node use the S3 ports of the other hosts too., type: bool, required: true}
"""

BUCKET, KEY, S3_PORT = "files", "argosy", 3900
CONNECT_TIMEOUT = 5


def access_key():
    if not any(BUCKET in bucket["globalAliases"] for bucket in garage.api("ListBuckets")):
        garage.api("CreateBucket", {"globalAlias": BUCKET})
    if not any(key["name"] == KEY for key in garage.api("ListKeys")):
        garage.api("CreateKey", {"name": KEY})
    key = garage.api("GetKeyInfo", {"search": KEY, "showSecretKey": True})
    if not key["buckets"]:
        node.run([garage.PROGRAM, "bucket", "allow", "--read", "--write", BUCKET, "--key", key["accessKeyId"]])
    return key


def open_endpoints():
    """Yields the hosts whose S3 port can be reached. A host opens it only when it is restarted."""
    for host, member in garage.members().items():
        if member["up"]:
            address = member["address"].rpartition(":")[0]
            try:
                socket.create_connection((address.strip("[]"), S3_PORT), CONNECT_TIMEOUT).close()
            except OSError:
                continue
            yield host, f"http://{address}:{S3_PORT}"


def converge(module):
    spec = {"type": "s3", "endpoint": f"http://127.0.0.1:{S3_PORT}", "region": "garage", "bucket": BUCKET}
    current = garage.storage() or spec
    if not spec.items() <= current.items():
        raise node.NodeError(f"the storage {garage.STORAGE} exists, but is not on this Garage; it was left unchanged")
    key = access_key()
    spec = {**current, "access_key_id": key["accessKeyId"]}
    if module.params["failover"] or current.get("node_endpoints"):
        spec["node_endpoints"] = dict(open_endpoints()) if module.params["failover"] else {}
    if spec != current:
        item = {"kind": "storage", "name": garage.STORAGE, "spec": {**spec, "secret_access_key": key["secretAccessKey"]}}
        node.argosy("apply", "--file", "-", stdin=json.dumps([item]))
    return {"changed": spec != current}


if __name__ == "__main__":
    node.run_module(AnsibleModule({"failover": {"type": "bool", "required": True}}), converge)
