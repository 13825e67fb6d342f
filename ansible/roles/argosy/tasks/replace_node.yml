---
- name: Replace a node
  vars:
    argosy_action: replace_node
    argosy_target: "{{ argosy_node }}"
  block:
    - name: Plan the changes
      ansible.builtin.import_tasks: plan.yml

    - name: Set up the backup of the files
      ansible.builtin.import_tasks: file_backup_setup.yml

    - name: Remove the old node, and set up the new one
      ansible.builtin.import_tasks: nodes.yml
