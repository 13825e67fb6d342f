---
# Findings fail only the playbook `doctor`. The others have done their work by now, and running them again would not help.
- name: Find the running nodes
  ansible.builtin.command: systemctl is-active argosy # noqa: command-instead-of-module
  register: argosy_active
  check_mode: false
  changed_when: false
  failed_when: false
  ignore_unreachable: true

- name: Check the cluster on one node
  when: inventory_hostname == (argosy_running + ansible_play_hosts) | first
  vars:
    argosy_running: >-
      {{ ansible_play_hosts | zip(ansible_play_hosts | map('extract', hostvars, 'argosy_active') | map(attribute='rc', default=1))
         | selectattr(1, 'eq', 0) | map('first') | list }}
    argosy_findings: >-
      {{ argosy_doctor.findings | default(['The cluster was not checked: ' ~ argosy_doctor.error | default('no node is running')]) }}
  block:
    - name: Run argosy doctor
      argosy.cluster.doctor:
        skip: "{{ argosy_doctor_skip }}"
      register: argosy_doctor
      when: argosy_running != []

    - name: Show the findings
      ansible.builtin.debug:
        msg: "{{ argosy_findings or 'argosy doctor has no findings' }}"
      failed_when: argosy_findings != [] and not argosy_report_only | default(false)
