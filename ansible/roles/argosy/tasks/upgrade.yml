---
- name: Prepare the upgrade
  vars:
    argosy_action: upgrade
  block:
    - name: Plan the changes
      ansible.builtin.import_tasks: plan.yml

    - name: Find out whether Garage needs a restart
      argosy.cluster.garage_node:
        state: restarted
        program: "{{ argosy_staged_garage }}"
        files: "{{ argosy_garage_files }}"
      when: argosy_garage_binary != '' and inventory_hostname not in argosy_plan.upgrade_garage
      check_mode: true
      register: argosy_garage_restart
      any_errors_fatal: true

    - name: Copy the package
      ansible.builtin.import_tasks: stage_package.yml
      when: inventory_hostname in argosy_plan.upgrade or argosy_garage_restart is changed

    - name: Check the hosts
      ansible.builtin.import_tasks: preflight.yml
      vars:
        argosy_needs_package: "{{ inventory_hostname in argosy_plan.upgrade or argosy_garage_restart is changed }}"

    # Argosy refuses uploads while any Garage is unsupported, so no upgraded node would become healthy.
    - name: Replace an unsupported Garage before any node is upgraded
      argosy.cluster.garage_node:
        state: restarted
        program: "{{ argosy_staged_garage }}"
        files: "{{ argosy_garage_files }}"
        peers: "{{ argosy_plan.garage_peers[inventory_hostname] }}"
      when: inventory_hostname in argosy_plan.upgrade_garage
      throttle: 1

    - name: Wait until Argosy accepts the new Garage
      argosy.cluster.upgrade:
        step: wait
        version: "{{ argosy_version }}"
      when: inventory_hostname in argosy_plan.upgrade_garage[:1]

    - name: Finish an upgrade that was interrupted after its last restart
      ansible.builtin.import_tasks: garage_storage.yml
      when: inventory_hostname == ansible_play_hosts[0] and argosy_plan.upgrade == [] and argosy_garage_restart is not changed

    - name: Order the nodes
      ansible.builtin.add_host:
        name: "{{ item }}"
        groups: argosy_outdated
      loop: "{{ (argosy_plan.upgrade + ansible_play_hosts) | unique }}"
      when: item in argosy_plan.upgrade or hostvars[item].argosy_garage_restart is changed
      changed_when: false
