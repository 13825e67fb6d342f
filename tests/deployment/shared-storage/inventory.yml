---
# The name of a host in this group is the name of its node.
argosy:
  hosts:
    node-1: { ansible_host: 10.0.0.1, argosy_passive_ports: 50000-50099 }
    node-2: { ansible_host: 10.0.0.2, argosy_passive_ports: 50100-50199 }
    node-3: { ansible_host: 10.0.0.3, argosy_passive_ports: 50200-50299 }

# The other two groups are optional.
argosy_haproxy:
  hosts:
    balancer-1: { ansible_host: 10.0.0.11 }
    balancer-2: { ansible_host: 10.0.0.12 }

argosy_prometheus:
  hosts:
    balancer-2:
