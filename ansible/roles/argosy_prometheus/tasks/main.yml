---
- name: Require a node
  ansible.builtin.fail:
    msg: No node is installed and reachable; install the cluster first
  when: argosy_prometheus_cas == [] and not ansible_check_mode

- name: Install the package
  ansible.builtin.apt:
    name: prometheus
    install_recommends: false
    cache_valid_time: 86400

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

- name: Configure Prometheus
  ansible.builtin.template:
    src: prometheus.yml.j2
    dest: /etc/prometheus/prometheus.yml
    mode: "0644"
    validate: promtool check config %s

- name: Run Prometheus
  argosy.cluster.loaded_service:
    name: prometheus
    files: [/etc/prometheus/prometheus.yml, /etc/prometheus/argosy-alerts.yml, /etc/prometheus/argosy-ca.crt]
