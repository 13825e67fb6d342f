---
- name: Add nodes
  vars:
    argosy_action: add_node
  block:
    - name: Plan the changes
      ansible.builtin.import_tasks: plan.yml

    - name: Set up the backup of the files
      ansible.builtin.import_tasks: file_backup_setup.yml

    - name: Set up the nodes
      ansible.builtin.import_tasks: nodes.yml
