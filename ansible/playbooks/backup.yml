---
- name: Back up the cluster
  hosts: argosy
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Back up the cluster
      ansible.builtin.import_role:
        name: argosy.cluster.argosy
        tasks_from: backup
