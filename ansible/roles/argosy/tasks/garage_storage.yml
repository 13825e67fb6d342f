---
- name: Create the bucket, the key, the token and the storage
  argosy.cluster.garage_storage:
    addresses: "{{ argosy_plan.garage_addresses }}"
    failover: "{{ argosy_garage_trusted_network }}"
    restore: "{{ argosy_action | default('') == 'restore' }}"
  when:
    - argosy_plan.garage != [] or (argosy_plan.member is undefined and argosy_garage_binary != '')
    - inventory_hostname == argosy_plan.member | default(inventory_hostname)
