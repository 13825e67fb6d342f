---
- name: Apply the objects
  argosy.cluster.objects:
    objects: "{{ argosy_objects | to_json }}"
    adopt_files: "{{ argosy_adopt_files }}"
    force_conflicts: "{{ argosy_force_conflicts }}"
    overwrite: "{{ argosy_overwrite_objects }}"
  when:
    - inventory_hostname == argosy_plan.member
    - argosy_objects | length > 0
    - argosy_state.running or not ansible_check_mode
