---
- name: Install the packages
  ansible.builtin.apt:
    name: "{{ ['haproxy'] + (['keepalived'] if argosy_haproxy_virtual_address else []) }}"
    install_recommends: false
    cache_valid_time: 86400

- name: Configure HAProxy
  ansible.builtin.template:
    src: haproxy.cfg.j2
    dest: /etc/haproxy/haproxy.cfg
    backup: true
    mode: "0644"
    validate: /usr/sbin/haproxy -c -f %s

- name: Run HAProxy
  argosy.cluster.loaded_service:
    name: haproxy
    files: [/etc/haproxy/haproxy.cfg]

- name: Provide the virtual address
  when: argosy_haproxy_virtual_address != ''
  block:
    - name: Find the network interface
      ansible.builtin.setup:
        gather_subset: ["!all", "!min", network]
      when: argosy_haproxy_interface is undefined

    - name: Configure keepalived
      ansible.builtin.template:
        src: keepalived.conf.j2
        dest: /etc/keepalived/keepalived.conf
        backup: true
        mode: "0644"

    - name: Run keepalived
      argosy.cluster.loaded_service:
        name: keepalived
        files: [/etc/keepalived/keepalived.conf]
