---
- name: Remove a node
  vars:
    argosy_action: remove_node
    argosy_target: "{{ argosy_node }}"
  block:
    - name: Plan the changes
      ansible.builtin.import_tasks: plan.yml

    - name: Remove the old node
      ansible.builtin.import_tasks: removal.yml
