---
# meta/argument_specs.yml describes these variables.
argosy_haproxy_services:
  - { name: sftp, port: 2022, node_port: 2022 }
argosy_haproxy_bind_address: 0.0.0.0
argosy_haproxy_virtual_address: ""
argosy_haproxy_router_id: 74
