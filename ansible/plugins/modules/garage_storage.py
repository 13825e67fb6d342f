"""Creates the bucket, the access key and the admin token in Garage, and the storage in Argosy."""

import json

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.argosy.cluster.plugins.module_utils import garage, network, node

DOCUMENTATION = """
module: garage_storage
short_description: Create the bucket, the access key, the admin token and the Argosy storage
description: The secrets do not pass through the control node. Other fields of the storage keep their values.
author: The Argosy authors
options:
  addresses: {description: The RPC address of each host. Garage may report an old one., type: dict, required: true}
  failover: {description: Let each node use the S3 and admin ports of the other hosts too., type: bool, required: true}
  restore: {description: Do the same for each other storage on this Garage whose key it lacks., type: bool, default: false}
  rotate: {description: Only replace the key and the token of each storage on this Garage., type: bool, default: false}
"""

# The name of the access key and of the admin tokens.
KEY = "argosy"
# The name of a key that a rotation will delete, even if it is interrupted and repeated.
RETIRED_KEY = "retired by argosy"
S3_PORT = garage.S3_PORT
ADMIN_PORT = 3903
# The limit of the field in Argosy.
MAX_ADMIN_ENDPOINTS = 4

OPTIONS = {
    "failover": {"type": "bool", "required": True},
    "addresses": {"type": "dict", "required": True},
    "restore": {"type": "bool", "default": False},
    "rotate": {"type": "bool", "default": False},
}


def has_key(spec):
    return any(key["id"] == spec.get("access_key_id") for key in garage.api("ListKeys"))


def has_bucket(spec):
    return any(spec["bucket"] in bucket["globalAliases"] for bucket in garage.api("ListBuckets"))


def is_own(storage):
    return storage == (garage.storage() or {"name": garage.STORAGE})["name"]


def key_name(storage):
    return KEY if is_own(storage) else f"{KEY} storage {storage}"


def access_key(storage, spec):
    """Returns the key of a storage. If Garage lacks it, creates the bucket and a key for nothing else."""
    # An administrator may have replaced a key that has leaked.
    if has_key(spec):
        return garage.api("GetKeyInfo", {"id": spec["access_key_id"], "showSecretKey": True})
    if not has_bucket(spec):
        garage.api("CreateBucket", {"globalAlias": spec["bucket"]})
    return named_key(storage, spec)


def named_key(storage, spec):
    """Returns the key that is named after a storage. Creates it if necessary."""
    name = key_name(storage)
    key_id = next((key["id"] for key in garage.api("ListKeys") if key["name"] == name), None)
    key_id = key_id or garage.api("CreateKey", {"name": name})["accessKeyId"]
    key = garage.api("GetKeyInfo", {"id": key_id, "showSecretKey": True})
    if not key["buckets"]:
        rights = ["--read"] if spec.get("read_only") and not is_own(storage) else ["--read", "--write"]
        node.run([garage.PROGRAM, "bucket", "allow", *rights, spec["bucket"], "--key", key_id])
    return key


def has_token():
    return any(token["name"] == KEY and not token["expired"] for token in garage.api("ListAdminTokens"))


def create_token():
    """Returns a token that can read the free space. Garage shows it only once, so each change of the storage needs a new one.

    Earlier tokens stay valid, because a restored or recovered cluster may have one of them.
    """
    return garage.api("CreateAdminToken", {"name": KEY, "scope": ["GetClusterStatus"], "neverExpires": True})["secretToken"]


def open_hosts(addresses):
    """Yields the name and the address of each host whose S3 port can be reached. A host opens it when it is restarted."""
    for host, member in garage.members().items():
        address = addresses.get(host, member["address"] or "").rpartition(":")[0]
        if address and not network.connect_error(f"{address}:{S3_PORT}", is_listening=True):
            yield host, address


def apply(stored, spec, key):
    """Saves the spec of a storage with a key and a new token."""
    spec = {**spec, "access_key_id": key["accessKeyId"], "secret_access_key": key["secretAccessKey"]}
    if spec.get("garage"):
        spec["garage"] = {**spec["garage"], "admin_token": create_token()}

    def save(revision, **options):
        name = {"kind": "storage", "name": stored["name"]}
        document = {"objects": [{**name, "spec": spec}], "expected": [{**name, "revision": revision}]}
        return node.argosy("apply", "--file", "-", stdin=json.dumps(document), **options)

    # The precondition protects a change that was made after the storage was read.
    if save(stored["revision"], accept=(0, node.CONFLICT)).returncode == 0:
        return

    # After a restore, the cluster seals each secret with a new data key, which changes only the revision.
    latest = node.query("storage", "show", stored["name"])
    if latest["spec"] != stored["spec"]:
        raise node.NodeError(f"the storage {stored['name']} was changed meanwhile; run the playbook again")
    save(latest["revision"])


def connect(stored, hosts):
    """Gives a storage the key, the token and the endpoints of this Garage. Returns whether that has changed it."""
    current = stored["spec"]
    key = access_key(stored["name"], current)
    spec = {**current, "access_key_id": key["accessKeyId"]}
    if hosts or current.get("node_endpoints"):
        spec["node_endpoints"] = {host: f"http://{address}:{S3_PORT}" for host, address in hosts.items()}
    admin_endpoints = [f"http://{address}:{ADMIN_PORT}" for address in ["127.0.0.1", *sorted(hosts.values())]]
    spec["garage"] = {**(current.get("garage") or {}), "admin_endpoints": admin_endpoints[:MAX_ADMIN_ENDPOINTS]}
    changed = spec != current or not spec["garage"].get("admin_token_set") or not has_token()
    if changed:
        apply(stored, spec, key)
    return changed


def rotate(module):
    """Gives each storage a new key and token, and then deletes the old ones. The storages work after every step."""
    storages = [stored for stored in node.query("storage", "list") if has_key(stored["spec"])]
    for stored in storages:
        if not has_bucket(stored["spec"]):
            raise node.NodeError(f"the bucket of the storage {stored['name']} has no global name; add it with `garage bucket alias`")

    used_ids = {stored["spec"]["access_key_id"] for stored in storages}
    names = {RETIRED_KEY, *(key_name(stored["name"]) for stored in storages)}
    keys = garage.api("ListKeys")
    old_keys = [key for key in keys if key["id"] in used_ids or key["name"] in names]
    tokens = garage.api("ListAdminTokens")
    old_tokens = [token for token in tokens if token["name"] == KEY]

    for key in old_keys:
        garage.api("UpdateKey", {"id": key["id"], "body": {"name": RETIRED_KEY}})
    for stored in storages:
        apply(stored, stored["spec"], named_key(stored["name"], stored["spec"]))

    for key in old_keys:
        garage.api("DeleteKey", {"id": key["id"]})
    for token in old_tokens:
        garage.api("DeleteAdminToken", {"id": token["id"]})

    if others := [f"{item['name']!a} ({item['id']})" for item in keys + tokens if item not in old_keys + old_tokens]:
        module.warn(f"these keys and admin tokens of Garage are still valid; replace or delete them: {', '.join(others)}")
    return {"changed": True}


def converge(module):
    if module.params["rotate"]:
        with node.exclusive():
            return rotate(module)

    spec = garage.LOCATION
    own = garage.storage() or {"name": garage.STORAGE, "spec": spec, "revision": 0}
    storages = {item["name"]: item for item in node.query("storage", "list", "--local") if item["name"] != own["name"]}
    if not spec.items() <= own["spec"].items():
        raise node.NodeError(f"the storage {garage.STORAGE} exists, but is not on this Garage; it was left unchanged")
    hosts = dict(open_hosts(module.params["addresses"])) if module.params["failover"] else {}
    changed = connect(own, hosts)
    # At any other time, a missing key was revoked.
    if module.params["restore"]:
        for other in storages.values():
            if other["spec"].get("endpoint") == spec["endpoint"] and not has_key(other["spec"]):
                # No playbook would keep the addresses of other hosts up to date.
                changed |= connect(other, hosts={})
    return {"changed": changed}


if __name__ == "__main__":
    node.run_module(AnsibleModule(OPTIONS), converge)
