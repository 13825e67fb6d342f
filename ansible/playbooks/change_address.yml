---
- name: Prepare the change of addresses
  hosts: argosy
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Prepare the change of addresses
      ansible.builtin.import_role:
        name: argosy.cluster.argosy
        tasks_from: change_address

- name: Restart one host at a time
  hosts: argosy_moving
  serial: 1
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Restart one host at a time
      ansible.builtin.import_role:
        name: argosy.cluster.argosy
        tasks_from: move_node

- name: Update the configuration
  hosts: argosy
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Update the configuration
      ansible.builtin.import_role:
        name: argosy.cluster.argosy
        tasks_from: move_objects

- name: Update the load balancers and monitoring
  ansible.builtin.import_playbook: integrations.yml

- name: Report the findings of argosy doctor
  ansible.builtin.import_playbook: doctor.yml
  vars:
    argosy_report_only: true
