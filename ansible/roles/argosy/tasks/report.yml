---
- name: Finish the restore or the recovery
  when: inventory_hostname in argosy_plan.checks
  vars:
    argosy_report: "{{ argosy_outcome.report | default(argosy_state.report) }}"
    argosy_next_steps:
      - "Next steps:"
      - Repeat any lost changes. Check that disabled accounts and revoked keys are still disabled and revoked.
      - Jobs are paused. After a restore or recovery, the cluster also refuses uploads. Resume them with `argosy node job resume`.
  block:
    - name: Show the result and what remains to be done
      ansible.builtin.debug:
        msg: "{{ argosy_report + argosy_next_steps + argosy_further_steps | default([]) }}"
      when: argosy_report != []

    - name: Record that the playbook is complete
      ansible.builtin.file:
        path: /var/lib/ansible-argosy/{{ item }}
        state: absent
      loop: [report, restore]
