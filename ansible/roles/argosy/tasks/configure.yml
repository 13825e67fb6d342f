---
- name: Configure the cluster
  vars:
    argosy_action: configure
  block:
    - name: Plan the changes
      ansible.builtin.import_tasks: plan.yml

    - name: Apply the configuration
      ansible.builtin.import_tasks: objects.yml
