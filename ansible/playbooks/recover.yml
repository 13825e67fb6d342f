---
- name: Recover from the loss of the quorum
  hosts: argosy
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Recover from the loss of the quorum
      ansible.builtin.import_role:
        name: argosy.cluster.argosy
        tasks_from: recover
