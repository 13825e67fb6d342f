---
- name: Connect Garage, and {{ 'check its space' if argosy_garage_prepare | default(false) else 'wait for three copies of every file' }}
  argosy.cluster.garage_layout:
    nodes: "{{ dict(argosy_plan.garage | zip(argosy_plan.garage | map('extract', hostvars, 'argosy_garage_started'))) }}"
    zones: "{{ argosy_plan.zones }}"
    remove: "{{ argosy_plan.remove if argosy_action == 'remove_node' else [] }}"
    repair: "{{ argosy_action in ['replace_node', 'remove_node'] }}"
    prepare: "{{ argosy_garage_prepare | default(false) }}"
    accept_loss: "{{ argosy_garage_accept_loss }}"
    timeout: "{{ argosy_garage_copy_timeout }}"
  when: inventory_hostname == argosy_garage_first
  # A node must not be used or deleted before the copies are complete.
  any_errors_fatal: true
