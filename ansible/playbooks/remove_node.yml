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

- name: Close the firewalls to the removed node
  ansible.builtin.import_playbook: firewall.yml
  vars:
    argosy_removed: "{{ argosy_node }}"

- name: Report the findings of argosy doctor
  ansible.builtin.import_playbook: doctor.yml
  vars:
    argosy_report_only: true
