---
- name: Back up the files
  ansible.builtin.command:
    cmd: /usr/local/sbin/argosy-file-backup run {{ '' if argosy_action == 'backup' else '--if-due' }}
  when: argosy_file_backup_repository != '' and inventory_hostname == argosy_plan.member
  # Otherwise the timer would have made the same backup.
  changed_when: argosy_action == 'backup'
