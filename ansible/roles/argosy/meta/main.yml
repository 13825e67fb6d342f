---
galaxy_info:
  author: The Argosy authors
  description: Installs and operates the nodes of an Argosy cluster.
  license: MIT OR Apache-2.0
  min_ansible_version: "2.14"
  platforms:
    - name: Debian
      versions: [bookworm]
