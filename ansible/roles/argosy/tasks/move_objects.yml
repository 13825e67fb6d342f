---
- name: Wait for Garage
  ansible.builtin.import_tasks: garage_settle.yml

- name: Update the endpoints of the storage on Garage
  ansible.builtin.import_tasks: garage_storage.yml

- name: Apply the objects, which may contain addresses
  ansible.builtin.import_tasks: objects.yml
