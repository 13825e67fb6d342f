---
- name: Add nodes
  vars:
    argosy_action: add_node
  block:
    - name: Plan the changes
      ansible.builtin.import_tasks: plan.yml

    - name: Set up the nodes
      ansible.builtin.import_tasks: nodes.yml
