---
- name: Create the bucket, the key, the token and the storage
  argosy.cluster.garage_storage:
    failover: "{{ argosy_garage_trusted_network }}"
  when: argosy_garage_binary != '' and inventory_hostname == argosy_plan.member | default(inventory_hostname)
