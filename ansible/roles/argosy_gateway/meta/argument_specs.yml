---
argument_specs:
  main:
    short_description: Install and enroll a gateway, and optionally keepalived
    description:
      - The cluster must have a C(gateway) with the name of the host. Declare it in C(argosy_objects).
      - A host without an identity gets a new token, which cuts off any other machine that used this name.
    options:
      argosy_gateway_package:
        description: The Debian package on the control machine. The default is C(argosy_package), that of the nodes.
        type: str
      argosy_gateway_listen:
        description: The address and port on which the gateway listens for the nodes, health checks and scrapes.
        type: str
        default: 0.0.0.0:7500
      argosy_gateway_node:
        description: The node on which the commands for the cluster run. The default is the first one.
        type: str
      argosy_gateway_virtual_address:
        description: An address with a prefix length, which keepalived keeps on a ready gateway. Empty for none.
        type: str
        default: ""
      argosy_gateway_interface:
        description: The network interface for the virtual address. The default is that of the default route.
        type: str
      argosy_gateway_router_id:
        description: The VRRP router ID, which must be unique in the network.
        type: int
        default: 75
