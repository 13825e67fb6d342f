---
- name: Copy the package
  ansible.builtin.copy:
    src: "{{ argosy_package_path }}"
    dest: "{{ argosy_staged_package }}"
    mode: "0644"
