---
# Optional: two load balancers in front of the nodes. Once they are installed, give this file to EVERY playbook:
#   ansible-playbook -i production/inventory.yml -i production/balancers.yml ...
# A run without it makes the nodes refuse the load balancers.
all:
  vars:
    # The address that the nodes announce for passive FTP: the virtual address, or the public one that is forwarded to it.
    # Point the name public_host at this address only.
    balancer_public_address: 203.0.113.10

# Put these at different sites. If no subnet spans both, delete the virtual address, list both hosts in DNS, and set
# balancer_public_address to `connection`. Each host then needs a public address without NAT.
argosy_haproxy:
  hosts:
    balancer-1: { ansible_host: 10.0.0.11 }
    balancer-2: { ansible_host: 10.0.0.12 }
  vars:
    argosy_haproxy_virtual_address: 10.0.0.10/24
