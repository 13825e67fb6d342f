---
- name: Set up Garage
  when: inventory_hostname in argosy_plan.garage
  vars:
    argosy_garage_first: "{{ argosy_plan.garage[0] }}"
  module_defaults:
    argosy.cluster.garage_node:
      program: "{{ argosy_staged_garage }}"
      files: "{{ argosy_garage_files }}"
  block:
    - name: Copy or download Garage
      ansible.builtin.import_tasks: stage_garage.yml

    - name: Install ss for garage-links.service
      ansible.builtin.apt:
        name: iproute2
      when: argosy_state.garage.id is none and not ansible_check_mode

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

    - name: Update the members of Garage, and wait for three copies of every file
      argosy.cluster.garage_layout:
        nodes: "{{ dict(argosy_plan.garage | zip(argosy_plan.garage | map('extract', hostvars, 'argosy_garage_started'))) }}"
        zones: "{{ argosy_plan.zones }}"
        remove: "{{ argosy_plan.remove if argosy_action == 'remove_node' else [] }}"
        repair: "{{ argosy_action in ['replace_node', 'remove_node'] }}"
        accept_loss: "{{ argosy_garage_accept_loss }}"
        timeout: "{{ argosy_garage_copy_timeout }}"
      when: inventory_hostname == argosy_garage_first
      # A node must not be used or deleted before the copies are complete.
      any_errors_fatal: true
