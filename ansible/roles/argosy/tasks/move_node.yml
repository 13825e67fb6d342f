---
- name: Drain the node if it serves clients
  argosy.cluster.address:
    step: drain
    drain_timeout: "{{ argosy_drain_timeout }}"
    drain_force: "{{ argosy_drain_force }}"
  when: inventory_hostname in argosy_plan.move_node

- name: Restart Garage with its new address
  argosy.cluster.garage_node:
    state: moved
    files: "{{ argosy_garage_files }}"
    peers: "{{ argosy_plan.garage_peers[inventory_hostname] }}"
  when: inventory_hostname in argosy_plan.move_garage

- name: Restart the node with its new addresses
  argosy.cluster.address:
    step: restart
    addresses: "{{ argosy_state.addresses }}"
    balancer_delay: "{{ argosy_balancer_delay }}"
    unit_overrides: "{{ argosy_drop_in }}"
  when: inventory_hostname in argosy_plan.move_node
