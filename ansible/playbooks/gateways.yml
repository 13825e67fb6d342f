---
- name: Update the firewalls
  ansible.builtin.import_playbook: firewall.yml

- name: Set up the gateways
  hosts: argosy_gateway
  # An upgrade restarts a gateway, so the others must be serving.
  serial: 1
  become: true
  gather_facts: false
  vars:
    ansible_pipelining: true
  roles:
    - argosy.cluster.argosy_gateway

- name: Report the findings of argosy doctor
  ansible.builtin.import_playbook: doctor.yml
  vars:
    argosy_report_only: true
