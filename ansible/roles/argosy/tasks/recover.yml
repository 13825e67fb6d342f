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

    - name: Recover the node
      argosy.cluster.node:
        state: recovered
        unit_overrides: "{{ argosy_drop_in }}"
      when: inventory_hostname in argosy_plan.recover
      register: argosy_recovered

    - name: Show what was recovered
      ansible.builtin.debug:
        msg: "{{ argosy_recovered.report }}"
      when: inventory_hostname in argosy_plan.recover
