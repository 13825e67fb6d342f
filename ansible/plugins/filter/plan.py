"""Decides what a playbook does on each host, from the state of all hosts."""

DOCUMENTATION = """
name: plan
short_description: Decide what an Argosy playbook does on each host
description: Used by the role C(argosy). It refuses anything that could create a second cluster or lose data.
options:
  _input:
    description: The result of M(argosy.cluster.node_info) for each host of the cluster, in inventory order.
    type: dict
    required: true
  action: {description: The name of the playbook., type: str, required: true}
  target: {description: "The node to replace, remove or recover, or the name of the backup to restore.", type: str}
  version: {description: The version to upgrade to., type: str}
  learners: {description: The hosts that do not vote., type: list, elements: str}
  accept_loss: {description: Replace Garage nodes even if some files may be lost with them., type: bool}
"""

RETURN = """
_value:
  description:
    - C(error) says why nothing may be done. Otherwise C(member) is the host on which to run commands.
    - C(create), C(start), C(join), C(remove), C(recover) and C(upgrade) list the hosts for each step.
    - C(garage) lists the hosts that run Garage, starting with the one that changes its layout. C(zones) has their zones.
    - C(move) lists the hosts that get new addresses, in order. C(move_node) and C(move_garage) say what is restarted there.
    - C(garage_peers) has the Garage nodes to connect after the restart on each host. C(garage_addresses) has their addresses.
    - C(upgrade_garage) lists the hosts whose Garage is unsupported, and C(rotate) those that get a new RPC secret.
    - C(checks) has the arguments of M(argosy.cluster.preflight) for each host.
  type: dict
"""


class Refusal(Exception):
    """The reason why a playbook must not run."""


class Survey:
    """The state of the hosts."""

    def __init__(self, states):
        self.hosts = list(states)
        self.unreachable = [host for host, state in states.items() if state.get("unreachable")]
        self.failed = [host for host, state in states.items() if state.get("failed") and host not in self.unreachable]
        # The result is empty for a host that --limit excludes.
        self.known = {host: state for host, state in states.items() if "node" in state}
        self.unknown = [host for host in self.hosts if host not in self.known]
        self.nodes = {host: state for host, state in self.known.items() if state["node"]}
        self.with_quorum = [host for host, state in self.nodes.items() if (state["status"] or {}).get("quorum")]
        self.status = self.nodes[self.with_quorum[0]]["status"] if self.with_quorum else None
        self.members = {node["name"]: node for node in self.status["nodes"]} if self.status else {}
        self.garages = {host: state["garage"] for host, state in self.known.items() if state.get("garage")}
        self.moved_garages = [host for host, state in self.garages.items() if state["moved"]]
        self.unsupported_garages = [host for host, state in self.garages.items() if state["unsupported"]]
        # A node that is no longer a member can only be replaced.
        self.moved_nodes = [host for host, state in self.nodes.items() if state["moved"] and self.may_be_member(host)]

    def check_inspected(self, action):
        needs_all = action in ("install", "add_node", "restore", "upgrade", "rotate_garage_secrets")
        missing = self.failed + (self.unreachable if needs_all else [])
        if missing:
            raise Refusal(f"cannot inspect {', '.join(missing)}; correct the error above, or exclude it with --limit")

    def check_one_cluster(self):
        clusters = {}
        for host, state in self.nodes.items():
            if state["node"]["name"] != host:
                raise Refusal(f"host {host} has the node {state['node']['name']}; use that name in the inventory")
            clusters.setdefault(state["node"]["cluster"], []).append(host)
        if len(clusters) > 1:
            groups = " and ".join(f"[{', '.join(hosts)}]" for hosts in clusters.values())
            raise Refusal(f"{groups} belong to different clusters; correct the inventory, or empty /var/lib/argosy")
        # A restored or recovered cluster keeps its ID, but has other members. The old cluster still lists a recovered
        # node, so both directions must be checked.
        for host in self.with_quorum:
            member_ids = {member["id"] for member in self.nodes[host]["status"]["nodes"]}
            for other in self.with_quorum:
                if self.nodes[other]["node"]["id"] not in member_ids:
                    raise Refusal(f"{host} and {other} have separate quorums; stop the outdated nodes")

    def is_member(self, host):
        """Returns whether the host has a node that is still a member."""
        return host in self.nodes and self.members.get(host, {}).get("id") == self.nodes[host]["node"]["id"]

    def may_be_member(self, host):
        return host in self.nodes and (not self.status or self.is_member(host))

    def works(self, host):
        return self.is_member(host) and not self.members[host].get("unreachable")

    def check_addresses(self, action, target):
        """Refuses addresses that the machines lack, and changed ones that the playbook does not apply."""
        if action in ("configure", "backup"):
            return
        for host, state in self.known.items():
            is_used = host == target if action == "recover" else (action, target) != ("remove_node", host)
            if not is_used:
                continue
            if state["foreign"]:
                raise Refusal(f"{host} does not have the IP address {state['foreign'][0]}; correct that setting")
            is_rebuilt = (action, target) == ("replace_node", host) and self.status and not self.works(host)
            if host in self.moved_nodes + self.moved_garages and action not in ("change_address", "recover") and not is_rebuilt:
                raise Refusal(f"{host} does not use its addresses from the inventory yet; run the change_address playbook first")

    def member(self, except_host=None):
        """Returns a host whose node has a quorum."""
        for host in self.with_quorum:
            if host != except_host:
                return host
        other = "other " if except_host else ""
        raise Refusal(f"no {other}node has a quorum; start the nodes, or use the recover playbook if most are lost")

    def require_known(self, host):
        if host not in self.known:
            raise Refusal(f"{host} must be a reachable host in the group `argosy`")


def plan_nodes(survey):
    """Plans to start the existing nodes and to join the hosts that have none."""
    if not survey.nodes:
        raise Refusal("no host has a node; use the install or the restore playbook")
    join = [host for host in survey.known if host not in survey.nodes]
    for host in survey.known if survey.status else []:
        advice = f"run the replace_node playbook with argosy_node={host}"
        if host in survey.nodes and not survey.is_member(host):
            raise Refusal(f"the node on {host} is no longer a member; {advice}")
        if host in join and survey.members.get(host, {}).get("voter"):
            raise Refusal(f"{host} is a member, but has no data; mount its disk, or {advice}")
    return {"member": (survey.with_quorum or list(survey.nodes))[0], "start": list(survey.nodes), "join": join}


def plan_cluster(survey, learners):
    """Plans a new cluster."""
    if survey.unknown:
        raise Refusal(f"cannot create a cluster without checking that {', '.join(survey.unknown)} has none")
    first = next((host for host in survey.hosts if host not in learners), None)
    if not first:
        raise Refusal("at least one host must not be a learner")
    return {"member": first, "create": [first], "join": [host for host in survey.hosts if host != first]}


def plan_restore(survey, backup, learners):
    if not survey.nodes:
        return plan_cluster(survey, learners)
    if any(state["restore"] == backup for state in survey.nodes.values()):
        return plan_nodes(survey)
    raise Refusal(f"cannot restore over the node on {', '.join(survey.nodes)}; use hosts that have none")


def plan_replacement(survey, host):
    survey.require_known(host)
    if survey.works(host):
        return {"member": survey.member(), "start": [host]}
    return {"member": survey.member(except_host=host), "remove": [host], "join": [host]}


def plan_removal(survey, host):
    if list(survey.members) == [host]:
        raise Refusal(f"{host} is the only member, so its removal would delete the cluster")
    member = survey.member(except_host=host)
    # An interrupted run may have removed the member already.
    remains = [state["removed"] for state in survey.nodes.values()]
    remains += [name for state in survey.garages.values() for name in state["members"] or ()]
    if host not in [*survey.members, *survey.hosts, *remains]:
        raise Refusal(f"{host} is neither a member nor in the inventory")
    return {"member": member, "remove": [host]}


def plan_recovery(survey, host):
    survey.require_known(host)
    if host not in survey.nodes:
        raise Refusal(f"{host} has no node to recover")
    if list(survey.members) == [host] and survey.with_quorum == [host]:
        return {"member": host}
    if survey.with_quorum:
        raise Refusal(f"{survey.with_quorum[0]} has a quorum; use the replace_node playbook for the nodes that are lost")
    running = [other for other, state in survey.nodes.items() if other != host and state["running"]]
    if running:
        raise Refusal(f"Argosy is still running on {', '.join(running)}; stop and disable it there first")
    return {"member": host, "recover": [host]}


def plan_upgrade(survey, version):
    nodes = survey.nodes
    missing = [host for host in survey.known if host not in nodes]
    if missing:
        # Refuses with better advice if the host is a member.
        plan_nodes(survey)
        raise Refusal(f"{', '.join(missing)} has no node; run the add_node playbook first")
    resumed = [host for host, state in nodes.items() if state["upgrade"]]
    # The node of an interrupted upgrade may be down. Each node checks the cluster again before it is drained.
    if not resumed:
        survey.member()
        # An unsupported Garage degrades the cluster until the upgrade has replaced it.
        if survey.status["state"] != "healthy" and not survey.unsupported_garages:
            raise Refusal(f"the cluster is degraded: {'; '.join(survey.status['problems'])}")
    outdated = [host for host, state in nodes.items() if state["version"] != version or state["needs_restart"]]
    # The leader is last, so that leadership moves only once.
    outdated.sort(key=lambda host: host == (survey.status or {}).get("leader"))
    return {"upgrade": resumed + [host for host in outdated if host not in resumed]}


def check_move_has_quorum(survey):
    """Refuses unless the first node that returns completes a quorum. It can announce its address only to nodes that it finds."""
    if survey.status or not survey.moved_nodes:
        return
    reports = {host: state["status"] for host, state in survey.nodes.items() if state["status"]}
    voters = {member["name"] for status in reports.values() for member in status["nodes"] if member["voter"]} or set(survey.hosts)

    def is_found(host):
        state = survey.nodes[host]
        recorded = [member["peer_address"] for member in reports[host]["nodes"] if member["name"] == host]
        return not state["stranded"] and (not state["moved"] or recorded == [state["addresses"]["peer_address"]])

    found = voters & set(filter(is_found, reports))
    returning = bool(voters & set(survey.moved_nodes) - found)
    if 2 * (len(found) + returning) <= len(voters):
        raise Refusal(
            f"only {len(found)} of {len(voters)} voters run at the addresses that the cluster knows; start the other nodes, or "
            "use the recover playbook if they are lost or have new addresses too"
        )


def plan_move(survey):
    if not survey.nodes and not any(state["id"] for state in survey.garages.values()):
        raise Refusal("no host has a node; use the install or the restore playbook")
    check_move_has_quorum(survey)
    check_garage_secrets({host: state for host, state in survey.garages.items() if state["has_blocks"]})
    hosts = [host for host in survey.known if host in survey.moved_nodes + survey.moved_garages]
    listed = [member for state in survey.nodes.values() for member in (state["status"] or {}).get("nodes", ())]
    learners = {member["name"] for member in listed if not member["voter"]}
    # Nodes that are out of service return before another one is restarted.
    hosts.sort(key=lambda host: (host in survey.with_quorum and not survey.known[host]["stranded"], host in learners))
    running = {host: f"{state['id']}@{state['old_address']}" for host, state in survey.garages.items() if state["members"]}
    peers = {}
    for host in hosts:
        if host in survey.moved_garages:
            running[host] = "{id}@{address}".format(**survey.garages[host])
            peers[host] = list(running.values())
    # A node whose Garage alone moves is drained too.
    nodes = [host for host in hosts if host in survey.moved_nodes + survey.with_quorum]
    member = min(survey.with_quorum + nodes, key=lambda host: host not in running, default="")
    return {
        "member": member, "move": hosts, "move_node": nodes, "move_garage": list(peers), "garage_peers": peers,
        # The storage can be updated only while Garage has a quorum.
        "garage": list(running) if member in running and len(running) > 1 else [],
    }


def check_garage_secrets(states):
    groups = {}
    for host, state in states.items():
        if state["has_secret"]:
            groups.setdefault(state["secret_digest"], []).append(host)
    if len(groups) > 1:
        hosts = " and ".join(f"[{', '.join(group)}]" for group in groups.values())
        raise Refusal(f"{hosts} have different secrets in /etc/garage.secret; finish rotate_garage_secrets, or copy the right file and restart Garage")


def garage_members(survey, states):
    """Returns the members of the Garage cluster. Returns none only if it is safe to create one."""
    layouts = [state["members"] for state in states.values() if state["members"]]
    if len({frozenset(member["id"] for member in layout.values()) for layout in layouts}) > 1:
        raise Refusal("the Garage nodes disagree about their members; compare `garage status` on the hosts")
    if layouts:
        return max(layouts, key=lambda layout: sum(member["up"] for member in layout.values()))
    if survey.unknown:
        raise Refusal(f"cannot create a Garage cluster without checking that {', '.join(survey.unknown)} has none")
    for host, state in states.items():
        if state["has_blocks"] or (state["id"] and state["members"] is None):
            raise Refusal(f"{host} has data of Garage, but no Garage cluster responds; see `systemctl status garage`")
        if state["has_storage"]:
            raise Refusal("a storage on Garage exists, but no host has its data; mount /var/lib/garage")
    return {}


def plan_rotation(survey):
    """Plans new secrets for Garage. After an interruption, its nodes may have different secrets or may not respond."""
    hosts = [host for host, state in survey.garages.items() if state["id"]]
    members = next((state["members"] for state in survey.garages.values() if state["members"]), {})
    absent_zones = {member["zone"] for host, member in members.items() if host not in hosts}
    if len(hosts) < 2 or len(absent_zones) > 1:
        raise Refusal("Garage would have no quorum; include all its hosts, except those of at most one site")

    for host in survey.unknown:
        if host in survey.members and not survey.members[host].get("unreachable"):
            raise Refusal(f"{host} is excluded, but its node would get the new keys; include it, or run `argosy node remove {host}`")
    for host in hosts:
        if host in survey.nodes and not survey.may_be_member(host):
            raise Refusal(f"the node on {host} was removed, so it must not get the new secret; exclude it with --limit")

    member = next((host for host in survey.with_quorum if host in hosts), None)
    if not member:
        raise Refusal("no node on a host with Garage has a quorum; start the nodes")

    peers = ["{id}@{address}".format(**survey.garages[host]) for host in hosts]
    return {"member": member, "rotate": hosts, "garage_peers": {member: peers}}


def plan_garage(survey, action, target, accept_loss):
    states = dict(survey.garages)
    if not states or action in ("configure", "backup", "recover", "change_address", "rotate_garage_secrets"):
        return {}
    if len(states) < len(survey.known):
        raise Refusal("set argosy_garage_binary for all hosts in the group `argosy`")
    removed = target if action == "remove_node" else None
    states.pop(removed, None)
    members = garage_members(survey, states)
    check_garage_secrets({host: state for host, state in states.items() if host in members and members[host]["id"] == state["id"]})
    if not members and action in ("replace_node", "remove_node"):
        # The install playbook, which adds Garage, may need this change first.
        return {}
    if not members and action not in ("install", "restore"):
        raise Refusal("there is no Garage cluster yet; run the install playbook first")
    down = [host for host, member in members.items() if not member["up"]]
    if action == "upgrade":
        if down := [host for host in down if not survey.known.get(host, {}).get("upgrade")]:
            raise Refusal(f"Garage is down on {', '.join(down)}; see `systemctl status garage` there")
        if any(state["copying"] or host not in members for host, state in states.items()):
            raise Refusal("Garage has not finished a change of its members; run the add_node playbook first")
        # Garage has no address for a node that is down.
        addresses = {host: states.get(host, member)["address"] for host, member in members.items()}
        peers = [f"{members[host]['id']}@{address}" for host, address in addresses.items()]
        return {"garage_peers": dict.fromkeys(states, peers), "upgrade_garage": survey.unsupported_garages}

    # The other playbooks must work, because an upgrade needs all members.
    if action == "install" and members and survey.nodes and survey.unsupported_garages:
        hosts = ", ".join(survey.unsupported_garages)
        raise Refusal(f"Garage on {hosts} is not known to be 2.3 or later; name a newer one in argosy_garage_binary, and run the upgrade playbook")

    new = [host for host, state in states.items() if host not in members or members[host]["id"] != state["id"]]
    lost = [host for host in new if host in members]
    if len(lost) > 1 and not accept_loss:
        raise Refusal(f"Garage has no data on {', '.join(lost)}; mount the disks, or see argosy_garage_accept_loss")
    for host in new:
        if states[host]["has_blocks"]:
            raise Refusal(f"{host} has data of a Garage node that is not a member; empty /var/lib/garage if it is not needed")
        if host in lost and not accept_loss and (action, target) != ("replace_node", host):
            raise Refusal(f"Garage has no data on {host}; mount its disk, or run the replace_node playbook with argosy_node={host}")
    absent = [host for host in down if host not in states and host != removed]
    if absent and (new or action in ("replace_node", "remove_node")):
        raise Refusal(f"Garage cannot copy the files while {', '.join(absent)} is down; start that machine, or prepare a new one for it too")
    zones = {host: member["zone"] for host, member in members.items() if host != removed}
    zones.update({host: states[host]["zone"] for host in new})
    if len(set(zones.values())) < 3:
        raise Refusal("Garage needs hosts in three zones; add a host first, or use the replace_node playbook")
    # The first host provides the secret, and continues an interrupted change.
    hosts = sorted(states, key=lambda host: (host in new, not states[host]["has_secret"], not states[host]["copying"]))
    moved = [host for host in hosts if states[host]["moved"]]
    peers = ["{id}@{address}".format(**states[host]) for host in hosts if host not in new and (host in moved or states[host]["members"])]
    peers = {host: [] if host in new else peers for host in moved}
    return {"garage": hosts, "zones": zones, "move_garage": moved, "garage_peers": peers}


def plan_checks(survey, steps):
    """Returns what each host checks before anything is stopped or deleted."""
    new = steps["create"] + steps["join"]
    new_garages = [host for host in steps["garage"] if not survey.garages[host]["id"]]
    changing = new + new_garages + steps["move"]
    staying = [host for host in survey.known if host in changing or (survey.may_be_member(host) and host not in steps["remove"])]

    def ports(host):
        address = survey.known[host]["addresses"]["peer_address"]
        yield {"host": host, "address": address, "listening": host in survey.with_quorum and host not in changing}
        if state := survey.garages.get(host):
            yield {"host": host, "address": state["address"], "listening": bool(state["members"]) and host not in changing}

    versions = sorted({survey.nodes[host]["version"] for host in survey.with_quorum} - {None})
    checks = {}
    for host, state in survey.known.items():
        others = [other for other in staying if other != host and host in staying and (host in changing or other in changing)]
        unused = [state["addresses"][key] for key in ("peer_address", "admin_address") if host in new and not state["node"]]
        checks[host] = {
            "peers": [port for other in others for port in ports(other)],
            "unused": unused,
            "needs_space": host in new + steps["recover"],
            "cluster_versions": versions if host in new else [],
        }
    return checks


def plan(states, action, target="", version="", learners=(), accept_loss=False):
    """Returns the hosts for each step of `action`, or an error."""
    survey = Survey(states)
    actions = {
        "install": lambda: plan_nodes(survey) if survey.nodes else plan_cluster(survey, learners),
        "add_node": lambda: plan_nodes(survey),
        "restore": lambda: plan_restore(survey, target, learners),
        "replace_node": lambda: plan_replacement(survey, target),
        "remove_node": lambda: plan_removal(survey, target),
        "recover": lambda: plan_recovery(survey, target),
        "upgrade": lambda: plan_upgrade(survey, version),
        "change_address": lambda: plan_move(survey),
        "rotate_garage_secrets": lambda: plan_rotation(survey),
        "configure": lambda: {"member": survey.member()},
        "backup": lambda: {"member": survey.member()},
    }
    names = ("create", "start", "join", "remove", "recover", "upgrade", "upgrade_garage", "garage", "move", "move_node", "move_garage", "rotate")
    result = {step: [] for step in names}
    try:
        survey.check_inspected(action)
        survey.check_one_cluster()
        survey.check_addresses(action, target)
        steps = {**result, **actions[action](), **plan_garage(survey, action, target, accept_loss)}
        addresses = {host: state["address"] for host, state in survey.garages.items()}
        return {**steps, "error": "", "garage_addresses": addresses, "checks": plan_checks(survey, steps)}
    except Refusal as refusal:
        return {**result, "error": str(refusal)}


class FilterModule:
    """The filters of this file."""

    def filters(self):
        return {"plan": plan}
