"""Decides which addresses may connect to the ports of a host, from the inventory."""

DOCUMENTATION = """
name: firewall_rules
short_description: Decide which addresses may connect to the ports of a host
description: Used by the role C(argosy).
options:
  _input: {description: The name of the host., type: str, required: true}
  groups: {description: The groups of the inventory., type: dict, required: true}
  hostvars: {description: The variables of all hosts., type: dict, required: true}
  removed: {description: A host in the group C(argosy) that is no longer a node., type: str}
"""

RETURN = """
_value: {description: The option C(rules) of M(argosy.cluster.firewall)., type: dict}
"""

GARAGE_S3, GARAGE_RPC, GARAGE_ADMIN = 3900, 3901, 3903
# Prometheus, Alertmanager and the node exporter.
MONITORING_PORTS = [9090, 9093, 9094, "9094/udp", 9100]


def addresses(host, variables):
    """Returns the addresses and DNS names from which a host connects."""
    main = variables.get("argosy_address") or variables.get("ansible_host") or host
    others = [variables[name] for name in ("argosy_peer_host", "argosy_garage_address") if name in variables]
    return [main, *others, *variables.get("argosy_source_addresses", [])]


def firewall_rules(host, groups, hostvars, removed=""):
    """Returns the named sets of sources, the sets that may reach each restricted port, and the public ports."""

    def sources(group, except_host=""):
        return [address for name in groups.get(group, []) if name != except_host for address in addresses(name, hostvars[name])]

    balancers = groups.get("argosy_haproxy", [])
    for name in groups.get("argosy_prometheus", []):
        if name in balancers and name not in groups["argosy"]:
            raise ValueError(f"the load balancer {name} may not reach the admin port; run Prometheus on a node or on its own host")

    own = hostvars[host]
    is_node = host in groups["argosy"]
    is_gateway = host in groups.get("argosy_gateway", [])
    internal = ["nodes", "monitoring", "administrators"]
    restricted = {port: ["monitoring", "administrators"] for port in MONITORING_PORTS}
    restricted.update({port: internal for port in own.get("argosy_internal_ports", [])})
    public = list(own.get("argosy_public_ports", []))
    if is_node:
        restricted[own.get("argosy_peer_port", 7400)] = ["nodes"]
        restricted[own.get("argosy_admin_port", 8443)] = internal
        restricted[own.get("argosy_health_port", 8444)] = [*internal, "balancers"]
        restricted[GARAGE_S3] = ["nodes"]
        restricted[GARAGE_RPC] = ["nodes"]
        restricted[GARAGE_ADMIN] = internal
    if is_gateway:
        restricted[own.get("argosy_gateway_listen", ":7500").rpartition(":")[2]] = [*internal, "balancers"]
    if host in balancers:
        public += [service["port"] for service in own.get("argosy_haproxy_services", [{"port": 2022}])]
        public += [hostvars[node]["argosy_passive_ports"] for node in groups["argosy"] if "argosy_passive_ports" in hostvars[node]]
    return {
        "sources": {
            "administrators": list(own["argosy_admin_networks"]),
            "nodes": sources("argosy", removed),
            "balancers": sources("argosy_haproxy"),
            "monitoring": sources("argosy_prometheus"),
        },
        "restricted": {str(port): names for port, names in restricted.items()},
        "public": [str(ports) for ports in public],
        "has_vrrp": is_gateway or host in balancers,
        # Who reaches the other TCP ports. A gateway opens ports when the nodes ask it to, and cannot list them in advance.
        "others": "nobody" if is_node else "everybody" if is_gateway else "administrators",
    }


class FilterModule:
    """The filters of this file."""

    def filters(self):
        return {"firewall_rules": firewall_rules}
