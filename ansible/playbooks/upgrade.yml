---
- name: Prepare the upgrade
  hosts: argosy
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Prepare the upgrade
      ansible.builtin.import_role:
        name: argosy.cluster.argosy
        tasks_from: upgrade

- name: Upgrade one node at a time
  hosts: argosy_outdated
  serial: 1
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Upgrade the node
      ansible.builtin.import_role:
        name: argosy.cluster.argosy
        tasks_from: upgrade_node

- name: Report the findings of argosy doctor
  ansible.builtin.import_playbook: doctor.yml
  vars:
    argosy_report_only: true
