---
- name: End the backup of the files on the removed host
  when: inventory_hostname in argosy_plan.remove and argosy_state is not unreachable
  block:
    - name: Stop the backup
      ansible.builtin.command: # noqa: command-instead-of-module
        cmd: systemctl disable --now argosy-file-backup.timer argosy-file-backup.service
        removes: /etc/systemd/system/timers.target.wants/argosy-file-backup.timer

    - name: Delete the secrets and the cache of the backup
      ansible.builtin.file:
        path: "{{ item }}"
        state: absent
      loop: [/etc/argosy-file-backup.json, /var/cache/argosy-file-backup]
