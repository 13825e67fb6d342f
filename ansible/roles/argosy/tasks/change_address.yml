---
- name: Prepare the change of addresses
  vars:
    argosy_action: change_address
  block:
    - name: Plan the changes
      ansible.builtin.import_tasks: plan.yml

    - name: Check the hosts
      ansible.builtin.import_tasks: preflight.yml

    - name: Order the hosts
      ansible.builtin.add_host:
        name: "{{ item }}"
        groups: argosy_moving
      loop: "{{ argosy_plan.move }}"
      changed_when: false
