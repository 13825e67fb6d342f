---
- name: Replace a node
  vars:
    argosy_action: replace_node
    argosy_target: "{{ argosy_node }}"
  block:
    - name: Plan the changes
      ansible.builtin.import_tasks: plan.yml

    - name: Remove the old node
      ansible.builtin.import_tasks: removal.yml

    - name: Set up the nodes
      ansible.builtin.import_tasks: nodes.yml
