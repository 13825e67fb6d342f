---
- name: Set up Garage
  when: inventory_hostname in argosy_plan.garage
  any_errors_fatal: true
  module_defaults:
    argosy.cluster.garage_node:
      program: "{{ argosy_staged_garage }}"
      files: "{{ argosy_garage_files }}"
  block:
    - name: Install ss for garage-links.service
      ansible.builtin.apt:
        name: iproute2
      when: argosy_state.garage.id is none and not ansible_check_mode

    - name: Restart Garage with its new address
      argosy.cluster.garage_node:
        state: moved
        peers: "{{ argosy_plan.garage_peers[inventory_hostname] }}"
      when: inventory_hostname in argosy_plan.move_garage

    - name: Start the first Garage node
      argosy.cluster.garage_node:
        state: started
      when: inventory_hostname == argosy_garage_first and not argosy_state.garage.has_secret

    - name: Read the RPC secret
      ansible.builtin.slurp:
        src: /etc/garage.secret
      when: inventory_hostname == argosy_garage_first and not ansible_check_mode
      register: argosy_garage_secret
      no_log: true

    - name: Start Garage
      argosy.cluster.garage_node:
        state: started
        secret: "{{ omit if ansible_check_mode else hostvars[argosy_garage_first].argosy_garage_secret.content | b64decode }}"
      register: argosy_garage_started

    - name: Check Garage before a member is removed
      ansible.builtin.import_tasks: garage_layout.yml
      vars:
        argosy_garage_prepare: true
      when: argosy_plan.remove != []

    - name: Wait for Garage
      ansible.builtin.import_tasks: garage_settle.yml
