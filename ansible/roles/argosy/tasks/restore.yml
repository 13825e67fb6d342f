---
- name: Restore a backup
  vars:
    argosy_action: restore
    argosy_target: "{{ argosy_backup_file | basename }}"
  block:
    - name: Plan the changes
      ansible.builtin.import_tasks: plan.yml

    - name: Set up the nodes
      ansible.builtin.import_tasks: nodes.yml
