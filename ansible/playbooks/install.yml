---
- name: Install the cluster
  hosts: argosy
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Install the cluster
      ansible.builtin.import_role:
        name: argosy.cluster.argosy

- name: Update the load balancers and monitoring
  ansible.builtin.import_playbook: integrations.yml

- name: Report the findings of argosy doctor
  ansible.builtin.import_playbook: doctor.yml
  vars:
    argosy_report_only: true
