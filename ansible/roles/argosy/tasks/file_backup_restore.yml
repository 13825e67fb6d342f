---
- name: Restore the files
  when:
    - inventory_hostname == argosy_plan.member
    - argosy_action != 'restore' or (argosy_file_backup_repository != '' and not ansible_check_mode)
  block:
    - name: Add the files that are missing
      ansible.builtin.command:
        cmd: >-
          /usr/local/sbin/argosy-file-backup restore --as-of={{ argosy_file_backup_as_of | quote }}
          --give-to={{ argosy_file_backup_give_to | quote }} {{ '--allow-outage' if argosy_allow_outage | bool else '' }}
          {{ '--dry-run' if ansible_check_mode else '' }}
          {{ '' if argosy_action == 'restore' else argosy_file_backup_folder | quote }}
      check_mode: false
      changed_when: true
      register: argosy_file_backup_restored

    - name: Show which files were restored
      ansible.builtin.debug:
        msg: "{{ argosy_file_backup_restored.stdout_lines }}"
