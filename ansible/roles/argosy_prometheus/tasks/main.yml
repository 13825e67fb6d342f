---
- name: Require a node
  ansible.builtin.fail:
    msg: No node is installed and reachable; install the cluster first
  when: argosy_prometheus_cas == [] and not ansible_check_mode

- name: Require authentication on the network
  ansible.builtin.fail:
    msg: Prometheus may listen on {{ argosy_prometheus_listen }} only with basic_auth_users in argosy_prometheus_web_config
  when:
    - not argosy_prometheus_listen.startswith(('127.', '[::1]:'))
    - not argosy_prometheus_web_config.basic_auth_users | default({})

# By default, the package listens on all addresses.
- name: Set the address
  ansible.builtin.copy:
    content: |
      # Managed by Ansible (role argosy.cluster.argosy_prometheus). Changes to this file are overwritten.
      ARGS="--web.listen-address={{ argosy_prometheus_listen }} --web.config.file=/etc/prometheus/web.yml"
    dest: /etc/default/prometheus
    mode: "0644"

- name: Install the package
  ansible.builtin.apt:
    name: prometheus
    install_recommends: false
    cache_valid_time: 86400
    policy_rc_d: 101

- name: Configure authentication and TLS
  ansible.builtin.copy:
    content: "{{ argosy_prometheus_web_config | to_json }}"
    dest: /etc/prometheus/web.yml
    group: prometheus
    mode: "0640"
  no_log: true

- name: Install the CA certificate
  ansible.builtin.copy:
    content: "{{ argosy_prometheus_cas | join }}{{ argosy_prometheus_extra_ca }}"
    dest: /etc/prometheus/argosy-ca.crt
    mode: "0644"

- name: Install the alert rules
  ansible.builtin.copy:
    content: "{{ argosy_prometheus_rules | b64decode }}"
    dest: /etc/prometheus/argosy-alerts.yml
    mode: "0644"

# An import would evaluate the node to delegate to even if it is skipped, and in check mode there may be none.
- name: Provide a token
  ansible.builtin.include_tasks: token.yml
  when: not argosy_prometheus_token_file and not ansible_check_mode

- name: Configure Prometheus
  ansible.builtin.template:
    src: prometheus.yml.j2
    dest: /etc/prometheus/prometheus.yml
    backup: true
    mode: "0644"
    validate: promtool check config %s

- name: Run Prometheus
  argosy.cluster.loaded_service:
    name: prometheus
    files: [/etc/prometheus/prometheus.yml, /etc/prometheus/argosy-alerts.yml, /etc/prometheus/argosy-ca.crt]
    startup_files: [/etc/default/prometheus, /etc/prometheus/web.yml]
