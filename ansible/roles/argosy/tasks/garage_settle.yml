---
- name: Wait until Garage has given up the old addresses
  argosy.cluster.garage_node:
    state: settled
    hosts: "{{ argosy_plan.garage }}"
  when: inventory_hostname in argosy_plan.garage and argosy_plan.move_garage != []
