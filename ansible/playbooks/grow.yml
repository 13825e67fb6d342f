---
- name: Grow one node with a folder to three sites with Garage
  ansible.builtin.import_playbook: install.yml
  vars:
    argosy_storage_to_move: "{{ argosy_storage | default('files') }}"
