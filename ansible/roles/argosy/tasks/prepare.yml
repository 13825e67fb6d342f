---
# Does everything that can fail before a member or a file is removed.
- name: Prepare the hosts
  any_errors_fatal: true
  vars:
    argosy_needs_package: >-
      {{ inventory_hostname in argosy_plan.create + argosy_plan.join
         or (inventory_hostname in argosy_plan.start and argosy_state.version is none) }}
  block:
    - name: Copy the package
      ansible.builtin.import_tasks: stage_package.yml
      when: argosy_needs_package

    - name: Check the hosts
      ansible.builtin.import_tasks: preflight.yml

    - name: Install Argosy
      ansible.builtin.import_tasks: install_package.yml
      when: argosy_needs_package and argosy_state.version != argosy_version

    - name: Provide the backup
      when: argosy_action == 'restore' and inventory_hostname in argosy_plan.create
      block:
        - name: Copy the backup
          ansible.builtin.copy:
            src: "{{ argosy_backup_path }}"
            dest: "{{ argosy_staged_backup }}"
            owner: argosy
            mode: "0400"
          diff: false

        - name: Check the backup and its passphrase
          argosy.cluster.backup:
            path: "{{ argosy_staged_backup }}"
            passphrase: "{{ argosy_backup_passphrase }}"
            verify: true

    - name: Start Garage
      ansible.builtin.import_tasks: garage.yml
