"""Checks that a host has what a playbook will need."""

import shutil
from pathlib import Path

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.argosy.cluster.plugins.module_utils import garage, network, node

DOCUMENTATION = """
module: preflight
short_description: Check the programs, the disk space and the network of a host
description: Changes nothing. Check mode skips the package and Garage, because they have not been copied.
author: The Argosy authors
options:
  package: {description: A package on the host that must be installable., type: path}
  version: {description: The version that the package must have., type: str}
  cluster_versions: {description: The package must not be older than all of these., type: list, elements: str, default: []}
  garage: {description: A program on the host that must be a supported Garage., type: path}
  needs_space: {description: Whether a node will be created or recovered., type: bool, default: false}
  own: {description: Addresses with ports that must belong to the host., type: list, elements: str, default: []}
  unused: {description: Addresses with ports on which nothing may listen., type: list, elements: str, default: []}
  peers: {description: "The C(host), C(address) and C(listening) of each port to reach.", type: list, elements: dict, default: []}
"""

RETURN = """
half_installed: {description: Whether an installation of the package was interrupted., type: bool, returned: success}
"""

STRINGS = {"type": "list", "elements": "str", "default": []}
OPTIONS = {
    "package": {"type": "path"},
    "version": {},
    "cluster_versions": STRINGS,
    "garage": {"type": "path"},
    "needs_space": {"type": "bool", "default": False},
    "own": STRINGS,
    "unused": STRINGS,
    "peers": {"type": "list", "elements": "dict", "default": []},
}

# A node preallocates its log, and refuses changes when less than 64 MiB remain.
MIN_NODE_SPACE = 256 << 20


def space_problems(path, needed):
    free = shutil.disk_usage(next(folder for folder in (path, *path.parents) if folder.exists())).free
    if free < needed:
        yield f"{path} has {free >> 20} MiB free, but needs {needed >> 20} MiB"


def package_problems(params):
    package = params["package"]
    # Listing the contents reads the whole archive.
    listed = node.run(["dpkg-deb", "--contents", package], accept=None)
    if listed.returncode:
        yield f"the package is damaged: {listed.stderr.strip()}"
        return
    fields = "--showformat=${Package} ${Version} ${Architecture} 0${Installed-Size}"
    name, version, architecture, kibibytes = node.run(["dpkg-deb", "--show", fields, package]).stdout.split()
    own = node.run(["dpkg", "--print-architecture"]).stdout.strip()
    if (name, architecture) != ("argosy", own):
        yield f"the package is {name} for {architecture}, but this host needs argosy for {own}"
        return
    if params["version"] not in (None, version):
        yield f"the package has the version {version}, but argosy_version is {params['version']}"
    running = params["cluster_versions"]
    if running and all(node.is_older(version, other) for other in running):
        yield f"the package has the version {version}, but the cluster has {', '.join(running)}; correct argosy_package"
    if node.package_version() == version:
        return
    yield from space_problems(node.PROGRAM.parent, int(kibibytes) << 10)
    if not is_half_installed():
        simulated = node.run(["apt-get", "install", "--simulate", "--quiet", "--allow-downgrades", package], accept=None)
        if simulated.returncode:
            yield f"the package cannot be installed: {simulated.stdout.strip()} {simulated.stderr.strip()}"


def is_half_installed():
    return node.package_state()[0] in ("half-installed", "unpacked", "half-configured")


def garage_problems(program):
    if problem := garage.version_problem(program):
        yield f"argosy_garage_binary {problem}; use release 2.3 or later from https://garagehq.deuxfleurs.fr/download/ (2.5.0 is tested)"
    yield from space_problems(Path("/usr/local/bin"), Path(program).stat().st_size)


def problems(module):
    params = module.params
    if params["package"] and not module.check_mode:
        yield from package_problems(params)
    if params["garage"] and not module.check_mode:
        yield from garage_problems(params["garage"])
    if params["needs_space"]:
        yield from space_problems(node.DATA, MIN_NODE_SPACE)
    for address in params["own"]:
        if not network.is_own(network.split(address)[0]):
            yield f"{address} is not an address of this machine; correct the inventory"
    for address in filter(network.is_in_use, params["unused"]):
        yield f"another program listens on {address}"
    for peer in params["peers"]:
        if error := network.connect_error(peer["address"], peer["listening"]):
            problem = f"cannot reach {peer['host']} at {peer['address']} ({error}); check the routes and the firewalls"
            if module.check_mode:
                # The real run may open the firewall first.
                module.warn(problem)
            else:
                yield problem


def check(module):
    if found := list(problems(module)):
        raise node.NodeError("The playbook stopped because it could not finish: " + "; ".join(found))
    return {"changed": False, "half_installed": is_half_installed()}


if __name__ == "__main__":
    node.run_module(AnsibleModule(OPTIONS, supports_check_mode=True), check)
