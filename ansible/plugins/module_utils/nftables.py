"""Turns the firewall's rules and the ports in use on a host into the nftables table `inet argosy`."""

import ipaddress
import re

FAMILIES = {4: "ip", 6: "ip6"}
FTP_TYPES = ("ftp", "ftps", "ftps-implicit")
IGMP, VRRP = 2, 112
ALWAYS = [
    'iif "lo" accept',
    # Only the first packet of a TCP connection is filtered, so connections that are older than the table continue.
    "tcp flags & (syn | ack) != syn accept",
    "ct state established,related accept",
    "icmp type { echo-request, destination-unreachable, time-exceeded, parameter-problem } accept",
    # RFC 4890, section 4.4.
    "icmpv6 type { echo-request, destination-unreachable, packet-too-big, time-exceeded, parameter-problem } accept",
    "icmpv6 type { nd-router-advert, nd-neighbor-solicit, nd-neighbor-advert, mld-listener-query } accept",
    # A switch stops forwarding multicast to a host that does not answer its queries.
    f"ip protocol {IGMP} accept",
    # The replies of a DHCP server do not come from the address to which the request was sent.
    "meta nfproto ipv4 udp sport 67 udp dport 68 accept",
    "ip6 daddr fe80::/10 udp dport 546 accept",
]


def service_ports(services, node_name):
    """Returns the TCP ports and ranges of a node, from the output of `argosy service list`.

    Disabled services count, so that enabling one needs no playbook.
    """
    ports = set()
    for spec in (service["spec"] for service in services):
        own = spec["nodes"].get(node_name, {})
        ports.add(str(own.get("port") or spec["port"]))
        if spec["type"] in FTP_TYPES:
            ports.add(own.get("passive_ports") or spec["ftp"]["passive_ports"])
    return sorted(ports)


def ssh_ports(sshd_config, socket_unit):
    """Returns the ports in the output of `sshd -T` and of `systemctl show --property=Listen ssh.socket`."""
    configured = re.findall(r"^listenaddress \S+:(\d+)", sshd_config, re.MULTILINE)
    activated = re.findall(r"^Listen=\S+:(\d+) \(Stream\)", socket_unit, re.MULTILINE)
    return {int(port) for port in configured + activated}


def match(ports):
    """Returns the expression for a port or range such as `8080`, `8080-8089` or `161/udp`."""
    numbers, _separator, protocol = str(ports).partition("/")
    return f"{protocol or 'tcp'} dport {numbers}"


def from_sources(expression, names, verdict):
    return [f"{expression} {family} saddr @{name}{version} {verdict}" for name in names for version, family in FAMILIES.items()]


def restrict(ports, names):
    """Returns the rules that close `ports` to all but the named sets."""
    expression = match(ports)
    chain = from_sources(expression, [name for name in names if name in ("nodes", "balancers")], "accept")
    # A load balancer faces the Internet, so it gains nothing from being in a network of the administrators.
    chain += from_sources(expression, ["balancers"], "jump deny")
    chain += from_sources(expression, [name for name in names if name not in ("nodes", "balancers")], "accept")
    return [*chain, f"{expression} jump deny"]


def input_chain(rules, ssh, services):
    chain = ["type filter hook input priority filter; policy drop;", *ALWAYS]
    if rules["has_vrrp"]:
        chain.append(f"meta l4proto {VRRP} accept")

    for port in sorted(ssh):
        chain += from_sources(match(port), ["administrators"], "accept")
    chain += [f"{match(ports)} accept" for ports in rules["public"]]
    chain += [f"{match(port)} jump deny" for port in sorted(ssh)]

    for ports, names in sorted(rules["restricted"].items()):
        chain += restrict(ports, names)
    # These come last, so that a service cannot open SSH or a restricted port.
    chain += [f"{match(ports)} accept" for ports in services]

    if rules["others"] == "everybody":
        chain.append("meta l4proto tcp accept")
    elif rules["others"] == "administrators":
        chain += from_sources("meta l4proto tcp", ["administrators"], "accept")
    return [*chain, "jump deny"]


def render(rules, sources, ssh, services):
    """Returns a script that replaces the table in one transaction. `sources` has the networks of each named set."""
    body = []
    for name, networks in sorted(sources.items()):
        for version in FAMILIES:
            merged = ", ".join(map(str, ipaddress.collapse_addresses(item for item in networks if item.version == version)))
            elements = f" elements = {{ {merged} }};" if merged else ""
            body.append(f"set {name}{version} {{ type ipv{version}_addr; flags interval;{elements} }}")

    chains = {"deny": ["meta l4proto tcp reject with tcp reset", "drop"], "input": input_chain(rules, ssh, services)}
    for name, chain in chains.items():
        body += [f"chain {name} {{", *(f"    {rule}" for rule in chain), "}"]

    # The first two commands delete the table whether or not it exists.
    lines = ["table inet argosy", "delete table inet argosy", "table inet argosy {", *(f"    {line}" for line in body), "}"]
    return "\n".join(lines) + "\n"
