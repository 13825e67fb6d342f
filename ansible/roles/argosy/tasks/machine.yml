---
# Runs before a node listens on a new address or connects from one.
- name: Admit the nodes of the inventory
  ansible.builtin.import_tasks: firewall.yml
  when: argosy_state is not unreachable

- name: Admit the nodes at the gateways
  argosy.cluster.firewall:
    rules: "{{ item | argosy.cluster.firewall_rules(groups, hostvars) }}"
  delegate_to: "{{ item }}"
  loop: "{{ groups.argosy_gateway | default([]) }}"
  when:
    # With run_once, an unreachable gateway would end the play.
    - inventory_hostname == ansible_play_hosts[0]
    - hostvars[item].argosy_admin_networks | default([]) | length > 0
  # A broken gateway must not prevent the repair of a node. The playbook tries it again at the end.
  ignore_unreachable: true
  ignore_errors: true # noqa: ignore-errors
  any_errors_fatal: false

- name: Synchronize the clock of a new machine
  when: argosy_state is not unreachable and argosy_state.version is none and not ansible_check_mode
  block:
    - name: Look for an NTP client
      ansible.builtin.command:
        argv: [dpkg-query, --show, "--showformat=${db:Status-Abbrev}${Provides};"]
      register: argosy_provided
      changed_when: false

    - name: Install an NTP client
      ansible.builtin.apt:
        name: systemd-timesyncd
        cache_valid_time: 86400
      when: argosy_provided.stdout is not search('.i [^;]*time-daemon')
