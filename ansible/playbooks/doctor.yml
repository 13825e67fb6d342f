---
- name: Check the cluster
  hosts: argosy
  become: true
  gather_facts: false
  tasks:
    - name: Check the cluster
      ansible.builtin.import_role:
        name: argosy.cluster.argosy
        tasks_from: doctor
      when: not (ansible_check_mode and argosy_report_only | default(false))
