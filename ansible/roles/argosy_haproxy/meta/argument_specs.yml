---
argument_specs:
  main:
    short_description: Install HAProxy, and optionally keepalived
    description:
      - Replaces the configuration files of both.
      - Reads C(argosy_address), C(argosy_health_port), C(argosy_weight) and C(argosy_passive_ports) of each host in the group C(argosy).
    options:
      argosy_haproxy_services:
        description: The services to balance. Each must list the load balancers in its C(proxy_networks).
        type: list
        elements: dict
        options:
          name:
            description: A name for the logs.
            type: str
            required: true
          port:
            description: The port that clients connect to.
            type: int
            required: true
          node_port:
            description: The port of the service on the nodes.
            type: int
            required: true
      argosy_haproxy_bind_address:
        description: The address to listen on. It must include the virtual address.
        type: str
        default: 0.0.0.0
      argosy_haproxy_virtual_address:
        description: An address with a prefix length, which keepalived keeps on a working load balancer. Empty for none.
        type: str
        default: ""
      argosy_haproxy_interface:
        description: The network interface for the virtual address. The default is that of the default route.
        type: str
      argosy_haproxy_router_id:
        description: The VRRP router ID, which must be unique in the network.
        type: int
        default: 74
