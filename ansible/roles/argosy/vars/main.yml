---
# Without pipelining, Ansible writes the arguments of a module, including its secrets, to temporary files.
ansible_pipelining: true # noqa: var-naming[no-role-prefix]

argosy_health_drop_in: |
  [Service]
  Environment="ARGOSY_HEALTH_ADDRESS={{ '[::]' if ':' in argosy_address else '0.0.0.0' }}:{{ argosy_health_port }}"
argosy_site_drop_in: |
  Environment="ARGOSY_SITE={{ argosy_site }}"
argosy_drop_in: "{{ argosy_health_drop_in }}{{ argosy_site_drop_in if argosy_site else '' }}{{ argosy_unit_overrides }}"

argosy_staged_package: /var/cache/apt/archives/argosy-ansible.deb
argosy_staged_backup: /var/cache/argosy-ansible.backup
# Relative paths start at the working directory. Ansible would look next to the playbook, inside the collection.
argosy_package_path: "{{ [lookup('env', 'PWD'), argosy_package | expanduser] | path_join }}"
argosy_backup_path: "{{ [lookup('env', 'PWD'), argosy_backup_file | expanduser] | path_join }}"

argosy_staged_garage: /var/cache/argosy-ansible.garage
argosy_garage_first: "{{ argosy_plan.garage | first | default('') }}"
# With 0, a process of the same user needs no capability. With 3, none helps.
argosy_garage_needs_ptrace: "{{ argosy_state.garage.ptrace_scope | default(0) in [1, 2] }}"
argosy_garage_files:
  /etc/garage.toml: "{{ lookup('template', 'garage.toml.j2') }}"
  /etc/systemd/system/garage.service: "{{ lookup('file', 'garage.service', rstrip=false) }}"
  /etc/systemd/system/garage-disk.service: "{{ lookup('file', 'garage-disk.service', rstrip=false) }}"
  /etc/systemd/system/garage-links.service: "{{ lookup('file', 'garage-links.service', rstrip=false) }}"
  /etc/systemd/system/garage-nodelay.service: "{{ lookup('file', 'garage-nodelay.service', rstrip=false) }}"
  /etc/systemd/system/garage-nodelay.service.d/ansible.conf: |
    [Service]
    AmbientCapabilities={{ 'CAP_SYS_PTRACE' if argosy_garage_needs_ptrace else '' }}
    CapabilityBoundingSet={{ 'CAP_SYS_PTRACE' if argosy_garage_needs_ptrace else '' }}
  /etc/systemd/system/garage-sync.service: "{{ lookup('file', 'garage-sync.service', rstrip=false) }}"
  /usr/local/lib/garage_nodelay.py: "{{ lookup('file', 'garage_nodelay.py', rstrip=false) }}"
