---
- name: Back up the cluster
  vars:
    argosy_action: backup
  block:
    - name: Plan the changes
      ansible.builtin.import_tasks: plan.yml

    - name: Save the backup
      when: inventory_hostname == argosy_plan.member
      block:
        - name: Create and verify the backup
          argosy.cluster.backup:
            path: "{{ argosy_staged_backup }}"
            passphrase: "{{ argosy_backup_passphrase }}"

        - name: Fetch the backup
          ansible.builtin.fetch:
            src: "{{ argosy_staged_backup }}"
            dest: "{{ argosy_backup_path }}.part"
            flat: true
          no_log: true

        # An older backup is replaced only by a complete one.
        - name: Move the backup into place
          ansible.builtin.shell:
            cmd: chmod 600 {{ argosy_part }} && sync {{ argosy_part }} && mv {{ argosy_part }} {{ argosy_backup_path | quote }}
          vars:
            argosy_part: "{{ (argosy_backup_path ~ '.part') | quote }}"
          delegate_to: localhost
          become: false
          changed_when: true
      always:
        - name: Delete the backup from the node
          ansible.builtin.file:
            path: "{{ argosy_staged_backup }}"
            state: absent

    - name: Back up the files
      ansible.builtin.import_tasks: file_backup_run.yml
