---
- name: Copy Garage
  ansible.builtin.copy:
    src: "{{ [lookup('env', 'PWD'), argosy_garage_binary | expanduser] | path_join }}"
    dest: "{{ argosy_staged_garage }}"
    mode: "0755"
  when: argosy_garage_binary is not url

- name: Download Garage
  ansible.builtin.get_url:
    url: "{{ argosy_garage_binary }}"
    checksum: "{{ argosy_garage_checksum or undef('a URL in argosy_garage_binary needs argosy_garage_checksum') }}"
    dest: "{{ argosy_staged_garage }}"
    mode: "0755"
  when: argosy_garage_binary is url

- name: Check the version of Garage
  argosy.cluster.preflight:
    garage: "{{ argosy_staged_garage }}"
