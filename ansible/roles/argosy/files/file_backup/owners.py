"""Finds the objects that may have been given a folder after a backup, whose files can then be those of an earlier owner."""

import re
from datetime import datetime

from programs import argosy


def folders(item, groups):
    """Yields the storage and path of each folder to which an object gives access, also through its groups."""
    specs = [item["spec"]]
    seen = set()
    while specs:
        spec = specs.pop()
        for folder in spec.get("folders", []):
            yield folder["storage"], folder["path"]
        for mount in filter(None, [spec.get("home"), *spec.get("mounts", [])]):
            path = mount.get("folder", "/")
            if item["kind"] == "account":
                path = path.replace("{username}", item["name"])
            yield mount["storage"], re.sub(r"[^/]*\{.*", "", path)
        names = set(spec.get("groups", [])) - seen
        seen |= names
        specs += [groups.get(name, {}) for name in names] + spec.get("group_mappings", [])


def changed_since(time):
    """Yields KIND/NAME, a storage and a path. Any change counts, because an object may have been deleted and created again."""
    items = [item for kind in ("account", "group", "identity-provider", "tenant") for item in argosy(kind, "list")]
    groups = {item["name"]: item["spec"] for item in items if item["kind"] == "group"}
    for item in items:
        if datetime.fromisoformat(item["changed_at"]) >= time:
            for storage, path in folders(item, groups):
                yield f"{item['kind']}/{item['name']}", storage, path
