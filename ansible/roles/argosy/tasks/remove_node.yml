---
- name: Remove a node
  vars:
    argosy_action: remove_node
    argosy_target: "{{ argosy_node }}"
  block:
    - name: Plan the changes
      ansible.builtin.import_tasks: plan.yml

    - name: Prepare the hosts
      ansible.builtin.import_tasks: prepare.yml

    - name: Remove the old node
      ansible.builtin.import_tasks: removal.yml

    - name: Update the members of Garage
      ansible.builtin.import_tasks: garage_layout.yml

    - name: Set up the storage on Garage
      ansible.builtin.import_tasks: garage_storage.yml

    - name: Stop Garage and delete its copies
      argosy.cluster.garage_node:
        state: absent
      when: argosy_plan.garage != [] and inventory_hostname in argosy_plan.remove and argosy_state is not unreachable

    - name: End the backup of the files
      ansible.builtin.import_tasks: file_backup_removal.yml
