---
- name: Restore a backup
  vars:
    argosy_action: restore
    argosy_target: "{{ argosy_backup_file | basename }}"
  block:
    - name: Plan the changes
      ansible.builtin.import_tasks: plan.yml

    - name: Check the backup of the files
      ansible.builtin.import_tasks: file_backup_fetch.yml

    - name: Set up the nodes
      ansible.builtin.import_tasks: nodes.yml

    - name: Restore the files
      ansible.builtin.import_tasks: file_backup_restore.yml
