---
# Used only with balancers.yml.
argosy_haproxy_services:
  - { name: sftp, port: 2022, node_port: 2022 }
  - { name: https, port: 443, node_port: 443 }
  - { name: ftps, port: 21, node_port: 21 }
