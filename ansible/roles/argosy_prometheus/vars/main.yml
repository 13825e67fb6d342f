---
argosy_prometheus_files: >-
  {{ groups.argosy | map('extract', hostvars) | map(attribute='argosy_prometheus_read.results', default=[]) | flatten
     | selectattr('content', 'defined') }}
argosy_prometheus_cas: >-
  {{ argosy_prometheus_files | selectattr('item', 'search', 'ca.crt') | map(attribute='content') | unique | map('b64decode') }}
argosy_prometheus_rules: >-
  {{ argosy_prometheus_files | selectattr('item', 'search', 'alerts.yml') | map(attribute='content') | first | default('') }}
argosy_prometheus_own_token_file: /etc/prometheus/argosy.token
argosy_prometheus_node: >-
  {{ groups.argosy | map('extract', hostvars) | selectattr('argosy_prometheus_read.results.0.content', 'defined')
     | map(attribute='inventory_hostname') | first }}
