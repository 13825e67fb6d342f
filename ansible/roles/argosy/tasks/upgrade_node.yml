---
- name: Drain the node
  argosy.cluster.upgrade:
    step: drain
    version: "{{ argosy_version }}"
    allow_downgrade: "{{ argosy_allow_downgrade }}"
    allow_outage: "{{ argosy_allow_outage }}"
    drain_timeout: "{{ argosy_drain_timeout }}"
    drain_force: "{{ argosy_drain_force }}"

- name: Restart Garage if its program or settings have changed
  argosy.cluster.garage_node:
    state: restarted
    program: "{{ argosy_staged_garage }}"
    files: "{{ argosy_garage_files }}"
    peers: "{{ argosy_plan.garage_peers[inventory_hostname] }}"
  when: argosy_garage_binary != ''

- name: Install the package
  ansible.builtin.import_tasks: install_package.yml

- name: Restart the node and return it to service
  argosy.cluster.upgrade:
    step: restart
    version: "{{ argosy_version }}"
    balancer_delay: "{{ argosy_balancer_delay }}"
    unit_overrides: "{{ argosy_drop_in }}"

- name: Update the endpoints of the storage on Garage
  ansible.builtin.import_tasks: garage_storage.yml
