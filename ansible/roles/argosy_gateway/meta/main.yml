---
galaxy_info:
  author: The Argosy authors
  description: Installs and enrolls a DMZ gateway of an Argosy cluster, optionally with keepalived.
  license: MIT OR Apache-2.0
  min_ansible_version: "2.14"
  platforms:
    - name: Debian
      versions: [bookworm]
