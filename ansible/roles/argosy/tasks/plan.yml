---
- name: Inspect the hosts
  argosy.cluster.node_info:
    unit_overrides: "{{ argosy_drop_in }}"
    inventory:
      address: "{{ argosy_address }}"
      admin_port: "{{ argosy_admin_port }}"
      peer_host: "{{ argosy_peer_host }}"
      peer_port: "{{ argosy_peer_port }}"
      service_address: "{{ argosy_service_address }}"
      garage_address: "{{ argosy_garage_address }}"
    garage_zone: "{{ (argosy_site or inventory_hostname) if argosy_garage_binary else omit }}"
  register: argosy_state
  # The plan decides whether the playbook can continue without a host.
  ignore_unreachable: true
  any_errors_fatal: false

- name: Plan the changes
  ansible.builtin.set_fact:
    argosy_plan: >-
      {{ dict(groups.argosy | zip(argosy_hosts | map(attribute='argosy_state', default={})))
         | argosy.cluster.plan(argosy_action, argosy_target | default(''),
                               argosy_version if argosy_action == 'upgrade' else '', argosy_learners,
                               argosy_garage_accept_loss | bool) }}
  vars:
    argosy_hosts: "{{ groups.argosy | map('extract', hostvars) }}"
    argosy_learners: >-
      {{ groups.argosy | zip(argosy_hosts | map(attribute='argosy_learner', default=false) | map('bool'))
         | selectattr(1) | map('first') }}
  run_once: true # noqa: run-once[task]

- name: Refuse an unsafe change
  ansible.builtin.fail:
    msg: "Nothing was changed: {{ argosy_plan.error }}"
  when: argosy_plan.error != ''
  run_once: true # noqa: run-once[task]

- name: Refuse to take over the hosts of another cluster
  argosy.cluster.unused_host:
  delegate_to: "{{ item }}"
  loop: "{{ ['argosy_haproxy', 'argosy_gateway', 'argosy_prometheus'] | select('in', groups) | map('extract', groups) | flatten | unique }}"
  when: inventory_hostname in argosy_plan.create

- name: Provide and check Garage's program
  ansible.builtin.import_tasks: stage_garage.yml
  when: >-
    (argosy_action == 'upgrade' and argosy_garage_binary != '')
    or (argosy_action != 'change_address' and inventory_hostname in argosy_plan.garage)
  any_errors_fatal: true

- name: Prepare the machines
  ansible.builtin.import_tasks: machine.yml
  when: argosy_action in ['install', 'add_node', 'replace_node', 'change_address', 'restore']
