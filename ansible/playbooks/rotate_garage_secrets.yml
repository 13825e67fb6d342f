---
- name: Replace Garage's secrets
  hosts: argosy
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Replace Garage's secrets
      ansible.builtin.import_role:
        name: argosy.cluster.argosy
        tasks_from: rotate_garage_secrets
