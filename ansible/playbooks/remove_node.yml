---
- name: Remove a node
  hosts: argosy
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Remove a node
      ansible.builtin.import_role:
        name: argosy.cluster.argosy
        tasks_from: remove_node
