---
- name: Check that the playbook can finish
  argosy.cluster.preflight:
    package: "{{ argosy_staged_package if argosy_needs_package | default(false) else omit }}"
    version: "{{ argosy_version if argosy_needs_package | default(false) else omit }}"
    cluster_versions: "{{ argosy_plan.checks[inventory_hostname].cluster_versions }}"
    needs_space: "{{ argosy_plan.checks[inventory_hostname].needs_space }}"
    unused: "{{ argosy_plan.checks[inventory_hostname].unused }}"
    peers: "{{ argosy_plan.checks[inventory_hostname].peers }}"
  when: inventory_hostname in argosy_plan.checks
  register: argosy_preflight
  any_errors_fatal: true
