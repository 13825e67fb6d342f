---
- name: Prepare the upgrade
  vars:
    argosy_action: upgrade
  block:
    - name: Plan the changes
      ansible.builtin.import_tasks: plan.yml

    - name: Copy the package
      ansible.builtin.import_tasks: stage_package.yml
      when: inventory_hostname in argosy_plan.upgrade

    - name: Order the nodes
      ansible.builtin.add_host:
        name: "{{ item }}"
        groups: argosy_outdated
      loop: "{{ argosy_plan.upgrade }}"
      changed_when: false
