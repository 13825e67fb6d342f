---
- name: Set up the backup of the files
  ansible.builtin.import_tasks: file_backup_setup.yml

- name: Read the repository before a node is created
  when: argosy_file_backup_repository != '' and inventory_hostname in argosy_plan.create and not ansible_check_mode
  block:
    - name: Check the repository, and read the configuration from it
      ansible.builtin.command:
        argv: [/usr/local/sbin/argosy-file-backup, fetch, "--as-of={{ argosy_file_backup_as_of }}", "{{ argosy_staged_backup }}"]
      changed_when: false

    - name: Save that configuration as argosy_backup_file, unless the file exists
      ansible.builtin.fetch:
        src: "{{ argosy_staged_backup }}"
        dest: "{{ argosy_backup_path }}"
        flat: true
      when: argosy_backup_path is not exists
      register: argosy_file_backup_fetched
      no_log: true

    - name: Restrict access to that file
      ansible.builtin.file:
        path: "{{ argosy_backup_path }}"
        mode: "0600"
      when: argosy_file_backup_fetched is not skipped
      delegate_to: localhost
      become: false
  always:
    - name: Delete that configuration from the host
      ansible.builtin.file:
        path: "{{ argosy_staged_backup }}"
        state: absent
