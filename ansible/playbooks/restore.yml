---
- name: Restore a backup
  hosts: argosy
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Restore a backup
      ansible.builtin.import_role:
        name: argosy.cluster.argosy
        tasks_from: restore

- name: Update the load balancers and monitoring
  ansible.builtin.import_playbook: integrations.yml

- name: Report the findings of argosy doctor
  ansible.builtin.import_playbook: doctor.yml
  vars:
    argosy_report_only: true

# This must be last, because the playbook refuses to run again afterwards.
- name: Finish the restore
  hosts: argosy
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Finish the restore
      ansible.builtin.import_role:
        name: argosy.cluster.argosy
        tasks_from: report
