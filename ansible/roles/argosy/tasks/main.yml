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

    - name: Set up the backup of the files
      ansible.builtin.import_tasks: file_backup_setup.yml

    - name: Back up the files if that is due
      ansible.builtin.import_tasks: file_backup_run.yml
