---
- name: Prepare the upgrade
  vars:
    argosy_action: upgrade
  block:
    - name: Plan the changes
      ansible.builtin.import_tasks: plan.yml

    - name: Prepare the upgrade of Garage
      when: argosy_garage_binary != ''
      block:
        - name: Copy or download Garage
          ansible.builtin.import_tasks: stage_garage.yml

        - name: Find out whether Garage needs a restart
          argosy.cluster.garage_node:
            state: restarted
            program: "{{ argosy_staged_garage }}"
            files: "{{ argosy_garage_files }}"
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
        argosy_needs_garage: "{{ argosy_garage_restart is changed }}"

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
