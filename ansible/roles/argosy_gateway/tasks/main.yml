---
- name: Read the resource of the gateway
  ansible.builtin.command:
    argv: [argosy, gateway, show, "{{ inventory_hostname }}", --output, json]
  delegate_to: "{{ argosy_gateway_node }}"
  register: argosy_gateway_shown
  changed_when: false
  check_mode: false

- name: Copy the package
  ansible.builtin.copy:
    # Relative paths start at the working directory. Ansible would look next to the playbook, inside the collection.
    src: "{{ [lookup('env', 'PWD'), argosy_gateway_package | expanduser] | path_join }}"
    dest: "{{ argosy_gateway_staged_package }}"
    mode: "0644"
  register: argosy_gateway_staged

- name: Check the package and the address
  argosy.cluster.preflight:
    package: "{{ argosy_gateway_staged_package }}"
    own: ["{{ argosy_gateway_listen }}"]
  register: argosy_gateway_preflight

- name: Check that a node reaches the gateway
  argosy.cluster.preflight:
    peers:
      - host: "{{ inventory_hostname }}"
        address: "{{ (argosy_gateway_shown.stdout | from_json).spec.address }}"
        listening: false
  delegate_to: "{{ argosy_gateway_node }}"
  when: (argosy_gateway_shown.stdout | from_json).spec.enabled

# The module apt takes a package whose installation was interrupted for an installed one.
- name: Finish an interrupted installation
  ansible.builtin.command:
    argv: [dpkg, --install, "{{ argosy_gateway_staged_package }}"]
  when: argosy_gateway_preflight.half_installed and not ansible_check_mode
  changed_when: true

- name: Install the package
  ansible.builtin.apt:
    deb: "{{ argosy_gateway_staged_package }}"
    allow_downgrade: true
  when: not ansible_check_mode

- name: Configure the gateway
  ansible.builtin.copy:
    content: |
      # Managed by Ansible (role argosy.cluster.argosy_gateway), for the package {{ argosy_gateway_staged.checksum | default('') }}.
      ARGOSY_GATEWAY_LISTEN={{ argosy_gateway_listen }}
    dest: /etc/default/argosy-gateway
    mode: "0644"

- name: Look for the identity
  ansible.builtin.stat:
    path: "{{ argosy_gateway_identity }}"
    get_checksum: false
  register: argosy_gateway_stored

- name: Report an identity that the cluster does not know
  ansible.builtin.debug:
    msg: >-
      The identity of {{ inventory_hostname }} has been revoked, or no node has connected to it yet.
      To enroll the host again, delete {{ argosy_gateway_identity }} on it.
  when: argosy_gateway_stored.stat.exists and not (argosy_gateway_shown.stdout | from_json).spec.public_key

- name: Enroll the gateway
  when: not argosy_gateway_stored.stat.exists
  no_log: true
  block:
    - name: Get a token
      ansible.builtin.command:
        argv: [argosy, gateway, rotate, "{{ inventory_hostname }}", --yes, --output, json]
      delegate_to: "{{ argosy_gateway_node }}"
      register: argosy_gateway_rotated
      changed_when: true

    - name: Generate the identity
      ansible.builtin.command:
        argv: [argosy, gateway, enroll, --token-stdin]
        stdin: "{{ (argosy_gateway_rotated.stdout | from_json).secrets[0].secret }}"
      when: not ansible_check_mode
      changed_when: true

- name: Run the gateway
  argosy.cluster.loaded_service:
    name: argosy-gateway
    files: [/etc/default/argosy-gateway, "{{ argosy_gateway_identity }}"]

- name: Wait until a ready node has connected
  ansible.builtin.uri:
    url: "{{ argosy_gateway_health_url }}"
    use_proxy: false
  register: argosy_gateway_health
  until: argosy_gateway_health.status == 200
  retries: 30
  delay: 1
  when: not ansible_check_mode and (argosy_gateway_shown.stdout | from_json).spec.enabled

- name: Provide the virtual address
  when: argosy_gateway_virtual_address != ''
  block:
    - name: Install keepalived
      ansible.builtin.apt:
        name: [keepalived, curl]
        install_recommends: false
        cache_valid_time: 86400

    - name: Find the network interface
      ansible.builtin.setup:
        gather_subset: ["!all", "!min", network]
      when: argosy_gateway_interface is undefined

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
