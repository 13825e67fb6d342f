---
galaxy_info:
  author: The Argosy authors
  description: Installs Prometheus with the alert rules for an Argosy cluster.
  license: MIT OR Apache-2.0
  min_ansible_version: "2.14"
  platforms:
    - name: Debian
      versions: [bookworm]
