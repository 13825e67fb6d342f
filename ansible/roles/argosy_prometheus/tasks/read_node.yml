---
# Runs on the nodes. The rules come from the package, so they match the metrics of the installed version.
- name: Read the CA certificate and the alert rules
  ansible.builtin.slurp:
    src: "{{ item }}"
  loop: [/var/lib/argosy/cluster/ca.crt, /usr/share/argosy/prometheus/alerts.yml]
  register: argosy_prometheus_read
  # One node is enough.
  ignore_unreachable: true
  failed_when: false
