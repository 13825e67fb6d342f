---
- name: Recover from the loss of the quorum
  vars:
    argosy_action: recover
    argosy_target: "{{ argosy_node }}"
  block:
    - name: Plan the changes
      ansible.builtin.import_tasks: plan.yml

    - name: Require a confirmation
      ansible.builtin.fail:
        msg: >-
          Nothing was changed: make sure that all nodes but {{ argosy_node }} are powered down and will not start again,
          then confirm it with argosy_others_are_down=true
      when: inventory_hostname in argosy_plan.recover and not argosy_others_are_down | bool

    - name: Check the host
      ansible.builtin.import_tasks: preflight.yml

    - name: Recover the node
      argosy.cluster.node:
        state: recovered
        addresses: "{{ argosy_state.addresses }}"
        unit_overrides: "{{ argosy_drop_in }}"
      when: inventory_hostname in argosy_plan.recover
      register: argosy_outcome

    - name: Show what was recovered
      ansible.builtin.import_tasks: report.yml
      vars:
        argosy_further_steps: ["Add new machines with the add_node playbook, and old ones with replace_node."]
