"""Reports the findings of `argosy doctor`."""

import json

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.argosy.cluster.plugins.module_utils import node

DOCUMENTATION = """
module: doctor
short_description: Check the whole cluster
description: Runs C(argosy doctor). Findings are not a failure of this module.
author: The Argosy authors
options:
  skip: {description: The checks to leave out., type: list, elements: str, default: []}
"""

RETURN = """
findings: {description: Each finding with its fix and each incomplete check., type: list, elements: str, returned: if the node has answered}
error: {description: Why the cluster was not checked., type: str, returned: otherwise}
"""


def describe(finding):
    place = f" on {finding['node']}" if finding.get("node") else ""
    return f"{finding['severity']} ({finding['check']}{place}): {finding['summary'].rstrip('.')}. Fix: {finding['fix']}"


def check(module):
    skipped = [f"--skip={name}" for name in module.params["skip"]]
    result = node.argosy("doctor", *skipped, "--output", "json", accept=None)
    report = json.loads(result.stdout or "{}")
    if "findings" not in report:
        return {"error": result.stderr.strip()}
    incomplete = [f"incomplete ({item['name']}): run the doctor again" for item in report["checks"] if item["state"] == "incomplete"]
    return {"findings": [describe(finding) for finding in report["findings"]] + incomplete}


if __name__ == "__main__":
    OPTIONS = {"skip": {"type": "list", "elements": "str", "default": []}}
    node.run_module(AnsibleModule(OPTIONS, supports_check_mode=True), check)
