---
- name: Update the firewalls
  hosts: "{{ ['argosy', 'argosy_haproxy', 'argosy_gateway', 'argosy_prometheus'] | select('in', groups) | list }}"
  become: true
  gather_facts: false
  # Ansible reports such a host. It keeps its rules until this playbook reaches it.
  ignore_unreachable: true
  tasks:
    - name: Update the firewall
      ansible.builtin.import_role:
        name: argosy.cluster.argosy
        tasks_from: firewall
