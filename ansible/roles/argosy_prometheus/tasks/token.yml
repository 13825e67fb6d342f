---
# Without a token, the metrics name no partner, transfer or storage.
- name: Look for the token
  ansible.builtin.stat:
    path: "{{ argosy_prometheus_own_token_file }}"
  register: argosy_prometheus_token

- name: Create a token
  when: not argosy_prometheus_token.stat.exists
  block:
    - name: Create a viewer
      ansible.builtin.command: argosy administrator create prometheus --role viewer --wait
      delegate_to: "{{ argosy_prometheus_node }}"
      register: argosy_prometheus_viewer
      # With 3 it exists already, and with 6 a node is down.
      failed_when: argosy_prometheus_viewer.rc not in [0, 3, 6]
      changed_when: argosy_prometheus_viewer.rc != 3

    - name: Create a token for the viewer
      ansible.builtin.command: >-
        argosy administrator token create prometheus-{{ '%08x' | format(4294967295 | random) }}
        --administrator prometheus --expires-at none --output json
      delegate_to: "{{ argosy_prometheus_node }}"
      register: argosy_prometheus_created
      changed_when: true
      no_log: true

    - name: Install the token
      ansible.builtin.copy:
        content: "{{ (argosy_prometheus_created.stdout | from_json).secrets[0].secret }}"
        dest: "{{ argosy_prometheus_own_token_file }}"
        group: prometheus
        mode: "0640"
      no_log: true
