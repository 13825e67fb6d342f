---
- name: Add nodes
  hosts: argosy
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Add nodes
      ansible.builtin.import_role:
        name: argosy.cluster.argosy
        tasks_from: add_node

- name: Update the load balancers and monitoring
  ansible.builtin.import_playbook: integrations.yml

- name: Report the findings of argosy doctor
  ansible.builtin.import_playbook: doctor.yml
  vars:
    argosy_report_only: true
