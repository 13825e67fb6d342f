---
- name: Create, start and join the nodes in the plan
  module_defaults:
    argosy.cluster.node:
      name: "{{ inventory_hostname }}"
      addresses: "{{ argosy_state.addresses }}"
      learner: "{{ argosy_learner }}"
      unit_overrides: "{{ argosy_drop_in }}"
  block:
    - name: Prepare the hosts
      ansible.builtin.import_tasks: prepare.yml

    - name: Remove the old node
      ansible.builtin.import_tasks: removal.yml

    - name: Update the members of Garage
      ansible.builtin.import_tasks: garage_layout.yml

    - name: Restore the first node
      when: argosy_action == 'restore'
      block:
        - name: Restore the backup
          argosy.cluster.node:
            create: restore
            backup: "{{ argosy_staged_backup }}"
            backup_name: "{{ argosy_target }}"
            passphrase: "{{ argosy_backup_passphrase }}"
          when: inventory_hostname in argosy_plan.create
          register: argosy_outcome
      always:
        - name: Delete the copy of the backup
          ansible.builtin.file:
            path: "{{ argosy_staged_backup }}"
            state: absent

    - name: Create the cluster, or start its nodes
      argosy.cluster.node:
        create: "{{ 'init' if inventory_hostname in argosy_plan.create and argosy_action == 'install' else omit }}"
      when: inventory_hostname in argosy_plan.create + argosy_plan.start

    - name: Move the folder of the first node to Garage
      ansible.builtin.import_tasks: move_storage.yml
      when: argosy_storage_to_move is defined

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
