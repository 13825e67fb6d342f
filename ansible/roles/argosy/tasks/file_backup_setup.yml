---
- name: Set up the backup of the files
  when:
    - argosy_file_backup_repository != ''
    - inventory_hostname in argosy_plan.create + argosy_plan.start + argosy_plan.join
  block:
    - name: Install restic and rclone
      ansible.builtin.apt:
        name: [restic, rclone, fuse3, python3-boto3]
        install_recommends: false
        cache_valid_time: 86400
      when: not ansible_check_mode

    - name: Copy argosy-file-backup
      ansible.builtin.copy:
        src: file_backup/
        dest: /usr/local/lib/argosy-file-backup/
        mode: "0755"
        directory_mode: "0755"
      diff: false

    - name: Put argosy-file-backup on the path
      ansible.builtin.file:
        src: /usr/local/lib/argosy-file-backup/main.py
        dest: /usr/local/sbin/argosy-file-backup
        state: link
      when: not ansible_check_mode

    - name: Check the repository, and write the settings of the backup
      argosy.cluster.file_backup_settings:
        repository: "{{ argosy_file_backup_repository }}"
        environment: "{{ argosy_file_backup_environment | to_json }}"
        passphrase: "{{ argosy_backup_passphrase }}"
        interval_hours: "{{ argosy_file_backup_interval_hours }}"
        keep_days: "{{ argosy_file_backup_keep_days }}"
        exclude: "{{ argosy_file_backup_exclude }}"
        # The other hosts must find this repository, which shows that a folder is shared.
        create: "{{ argosy_action == 'install' and inventory_hostname == ansible_play_hosts[0] }}"
      throttle: 1

    - name: Copy the units of the backup
      ansible.builtin.copy:
        src: "{{ item }}"
        dest: /etc/systemd/system/
        mode: "0644"
      loop: [argosy-file-backup.service, argosy-file-backup.timer]
      register: argosy_file_backup_units

    - name: Start the timer of the backup
      ansible.builtin.systemd:
        name: argosy-file-backup.timer
        enabled: true
        state: started
        daemon_reload: "{{ argosy_file_backup_units is changed }}"
      when: not ansible_check_mode
