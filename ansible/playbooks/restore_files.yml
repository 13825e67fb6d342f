---
- name: Restore missing files
  hosts: argosy
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Restore missing files
      ansible.builtin.import_role:
        name: argosy.cluster.argosy
        tasks_from: restore_files
