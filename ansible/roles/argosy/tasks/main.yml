---
- name: Install the cluster
  vars:
    argosy_action: install
  block:
    - name: Plan the changes
      ansible.builtin.import_tasks: plan.yml

    - name: Set up the nodes
      ansible.builtin.import_tasks: nodes.yml

    - name: Apply the configuration
      ansible.builtin.import_tasks: objects.yml
