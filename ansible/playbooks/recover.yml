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

- name: Report the findings of argosy doctor
  ansible.builtin.import_playbook: doctor.yml
  vars:
    argosy_report_only: true
