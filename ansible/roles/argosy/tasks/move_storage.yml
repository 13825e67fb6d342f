---
# The new nodes cannot see the folder, so its files move before they join.
- name: Refuse to grow without Garage or without a node
  ansible.builtin.fail:
    msg: This playbook needs a running node, and argosy_garage_binary
  when: argosy_plan.garage == [] or argosy_plan.create != []

- name: Set up the storage on Garage
  ansible.builtin.import_tasks: garage_storage.yml

- name: Move the files to Garage
  when: inventory_hostname == argosy_plan.member and not ansible_check_mode
  block:
    - name: Look up the storage
      ansible.builtin.command:
        argv: [/usr/bin/argosy, storage, show, "{{ argosy_storage_to_move }}", --output, json]
      register: argosy_moved_storage
      changed_when: false

    - name: Start the move
      ansible.builtin.command:
        argv: [/usr/bin/argosy, storage, move, "{{ argosy_storage_to_move }}", --to, replicated]
      when: (argosy_moved_storage.stdout | from_json).spec.type | default('posix') == 'posix'
      register: argosy_move_started
      changed_when: true

    - name: Wait for the switch; for the progress, run argosy storage move {{ argosy_storage_to_move }}
      ansible.builtin.command:
        argv: [/usr/bin/argosy, storage, move, "{{ argosy_storage_to_move }}", --output, json]
      when: argosy_move_started is not skipped
      register: argosy_move
      # The node may be restarted meanwhile.
      until: argosy_move.rc == 0 and (argosy_move.stdout | from_json).latest.phase in ['switched', 'cancelled']
      delay: 5
      retries: "{{ argosy_garage_copy_timeout | int // 5 }}"
      changed_when: false

    - name: Stop after a move that was cancelled
      ansible.builtin.fail:
        msg: The move was cancelled, so no node has joined
      when: argosy_move_started is not skipped and (argosy_move.stdout | from_json).latest.phase == 'cancelled'
