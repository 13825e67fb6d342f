---
- name: Apply the configuration
  hosts: argosy
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Apply the configuration
      ansible.builtin.import_role:
        name: argosy.cluster.argosy
        tasks_from: configure

- name: Open the ports of the services
  ansible.builtin.import_playbook: firewall.yml

- name: Report the findings of argosy doctor
  ansible.builtin.import_playbook: doctor.yml
  vars:
    argosy_report_only: true
