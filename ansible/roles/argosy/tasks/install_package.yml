---
# The module apt takes a package whose installation was interrupted for an installed one.
- name: Finish an interrupted installation
  ansible.builtin.command:
    argv: [dpkg, --install, "{{ argosy_staged_package }}"]
  when: argosy_preflight.half_installed and not ansible_check_mode
  changed_when: true

- name: Install the package
  ansible.builtin.apt:
    deb: "{{ argosy_staged_package }}"
    # An earlier task has checked the version.
    allow_downgrade: true
  when: not ansible_check_mode
  any_errors_fatal: true
