---
- name: Update the firewalls
  ansible.builtin.import_playbook: firewall.yml

- name: Set up the load balancers
  hosts: argosy_haproxy
  become: true
  gather_facts: false
  vars:
    ansible_pipelining: true
  roles:
    - argosy.cluster.argosy_haproxy

- name: Read what Prometheus needs from the nodes
  hosts: argosy
  become: true
  gather_facts: false
  vars:
    ansible_pipelining: true
  tasks:
    - name: Read the files
      ansible.builtin.import_role:
        name: argosy.cluster.argosy_prometheus
        tasks_from: read_node
      when: groups.argosy_prometheus | default([]) != []

- name: Set up Prometheus
  hosts: argosy_prometheus
  become: true
  gather_facts: false
  vars:
    ansible_pipelining: true
  roles:
    - argosy.cluster.argosy_prometheus
