---
# Every run generates new secrets, so it needs no record of an interrupted one.
- name: Replace Garage's secrets
  vars:
    argosy_action: rotate_garage_secrets
  block:
    - name: Plan the changes
      ansible.builtin.import_tasks: plan.yml

    # Unlike a fact, a registered result is never written to a cache.
    - name: Generate an RPC secret
      ansible.builtin.command:
        argv: [python3, -c, "import secrets; print(secrets.token_hex(32))"]
      when: inventory_hostname == argosy_plan.member
      register: argosy_garage_secret
      check_mode: false
      changed_when: false
      no_log: true

    # Garage accepts only one secret, so a restart of all nodes at once gives the shortest outage.
    - name: Restart Garage with the new secret
      argosy.cluster.garage_node:
        state: rekeyed
        secret: "{{ hostvars[argosy_plan.member].argosy_garage_secret.stdout }}"
      when: inventory_hostname in argosy_plan.rotate

    - name: Connect Garage
      argosy.cluster.garage_node:
        state: connected
        peers: "{{ argosy_plan.garage_peers[inventory_hostname] }}"
      when: inventory_hostname == argosy_plan.member

    # This comes last, because the old RPC secret could read the new keys.
    - name: Replace the access keys and the admin tokens
      argosy.cluster.garage_storage:
        addresses: "{{ argosy_plan.garage_addresses }}"
        failover: "{{ argosy_garage_trusted_network }}"
        rotate: true
      when: inventory_hostname == argosy_plan.member
