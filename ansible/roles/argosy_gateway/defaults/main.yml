---
# meta/argument_specs.yml describes these variables.
argosy_gateway_package: "{{ argosy_package | default(hostvars[argosy_gateway_node].argosy_package) }}"
argosy_gateway_listen: 0.0.0.0:7500
argosy_gateway_node: "{{ groups.argosy[0] }}"
argosy_gateway_virtual_address: ""
argosy_gateway_router_id: 75
