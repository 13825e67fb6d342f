---
- name: Set up the gateways
  hosts: argosy_gateway
  # An upgrade restarts a gateway, so the others must be serving.
  serial: 1
  become: true
  gather_facts: false
  vars:
    ansible_pipelining: true
  roles:
    - argosy.cluster.argosy_gateway
