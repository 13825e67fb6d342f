---
- name: Restore files into a running cluster
  vars:
    # The plan is the same: it chooses a node that has a quorum.
    argosy_action: configure
  block:
    - name: Plan the changes
      ansible.builtin.import_tasks: plan.yml

    - name: Restore the files
      ansible.builtin.import_tasks: file_backup_restore.yml
