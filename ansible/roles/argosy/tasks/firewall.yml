---
- name: Update the firewall
  argosy.cluster.firewall:
    rules: "{{ inventory_hostname | argosy.cluster.firewall_rules(groups, hostvars, argosy_removed | default('')) }}"
  when: argosy_admin_networks | length > 0
