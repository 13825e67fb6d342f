---
- name: Drain the node and remove it from the cluster
  argosy.cluster.remove_member:
    name: "{{ argosy_node }}"
    drain_timeout: "{{ argosy_drain_timeout }}"
    drain_force: "{{ argosy_drain_force }}"
  when: inventory_hostname == argosy_plan.member and argosy_plan.remove != []
  # The keys must not be deleted unless the node was removed.
  any_errors_fatal: true

- name: Stop the node and delete its keys
  argosy.cluster.node:
    state: absent
  when: inventory_hostname in argosy_plan.remove and argosy_state is not unreachable
