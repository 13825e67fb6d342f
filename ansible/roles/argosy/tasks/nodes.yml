---
- name: Create, start and join the nodes in the plan
  module_defaults:
    argosy.cluster.node:
      name: "{{ inventory_hostname }}"
      address: "{{ argosy_address }}"
      admin_port: "{{ argosy_admin_port }}"
      peer_host: "{{ argosy_peer_host }}"
      peer_port: "{{ argosy_peer_port }}"
      service_address: "{{ argosy_service_address }}"
      learner: "{{ argosy_learner }}"
      unit_overrides: "{{ argosy_drop_in }}"
  block:
    - name: Set up Garage
      ansible.builtin.import_tasks: garage.yml

    - name: Install Argosy
      when:
        - inventory_hostname in argosy_plan.create + argosy_plan.start + argosy_plan.join
        - argosy_state.version is none or (inventory_hostname not in argosy_plan.start and argosy_state.version != argosy_version)
      block:
        - name: Copy the package
          ansible.builtin.import_tasks: stage_package.yml

        - name: Install the package
          ansible.builtin.apt:
            deb: "{{ argosy_staged_package }}"
            allow_downgrade: true
          when: not ansible_check_mode

    - name: Restore the first node
      when: argosy_action == 'restore' and inventory_hostname in argosy_plan.create
      block:
        - name: Copy the backup
          ansible.builtin.copy:
            src: "{{ argosy_backup_path }}"
            dest: "{{ argosy_staged_backup }}"
            owner: argosy
            mode: "0400"
          diff: false

        - name: Restore the backup
          argosy.cluster.node:
            create: restore
            backup: "{{ argosy_staged_backup }}"
            backup_name: "{{ argosy_target }}"
            passphrase: "{{ argosy_backup_passphrase }}"
          register: argosy_restored

        - name: Show what was restored
          ansible.builtin.debug:
            msg: "{{ argosy_restored.report }}"
      always:
        - name: Delete the copy of the backup
          ansible.builtin.file:
            path: "{{ argosy_staged_backup }}"
            state: absent

    - name: Create the cluster, or start its nodes
      argosy.cluster.node:
        create: "{{ 'init' if inventory_hostname in argosy_plan.create and argosy_action == 'install' else omit }}"
      when: inventory_hostname in argosy_plan.create + argosy_plan.start

    - name: Create join tokens
      argosy.cluster.join_tokens:
        names: "{{ argosy_plan.join }}"
      when: inventory_hostname == argosy_plan.member and argosy_plan.join != []
      register: argosy_issued
      no_log: true
      # The next task shows the error, which no_log would hide.
      failed_when: false

    - name: Report that no join tokens were created
      ansible.builtin.fail:
        msg: "{{ argosy_issued.msg }}"
      when: argosy_issued is not skipped and argosy_issued.tokens is undefined

    - name: Join the cluster
      argosy.cluster.node:
        create: join
        token: "{{ omit if ansible_check_mode else hostvars[argosy_plan.member].argosy_issued.tokens[inventory_hostname] }}"
      when: inventory_hostname in argosy_plan.join
      # The cluster admits one node at a time.
      throttle: 1

    - name: Set up the storage on Garage
      ansible.builtin.import_tasks: garage_storage.yml
