---
argosy_haproxy_virtual_address: 10.0.0.10/24
argosy_haproxy_services:
  - { name: sftp, port: 2022, node_port: 2022 }
  - { name: https, port: 443, node_port: 443 }
  - { name: ftps, port: 21, node_port: 21 }
