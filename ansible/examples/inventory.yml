---
# The recommended layout: one node at each of three sites, with a copy of every file on each.
# This file has all addresses. The rest of the configuration is in group_vars.
all:
  vars:
    # The networks that may reach SSH and the console. They must include the machine that runs Ansible.
    argosy_admin_networks: [10.0.9.0/24]
    # The name that partners connect to. Give it an A record for the public_address of each node.
    public_host: files.example.org
    # A mail server with STARTTLS on port 587.
    mail_host: mail.example.org
    mail_sender: files@example.org
    mail_operators: [operators@example.org]
    # An existing S3 bucket at none of the three sites.
    backup_endpoint: https://s3.example.org
    backup_region: us-east-1
    backup_bucket: argosy-backups

# The name of a host in this group is the name of its node.
# Partners reach a node at its public_address, which is an IPv4 address of the machine or is forwarded to it by NAT.
argosy:
  hosts:
    node-1: { ansible_host: 10.0.1.1, public_address: 203.0.113.11, argosy_site: site-1, argosy_passive_ports: 50000-50099 }
    node-2: { ansible_host: 10.0.2.1, public_address: 203.0.113.12, argosy_site: site-2, argosy_passive_ports: 50100-50199 }
    node-3: { ansible_host: 10.0.3.1, public_address: 203.0.113.13, argosy_site: site-3, argosy_passive_ports: 50200-50299 }

# Load balancers are optional. balancers.yml adds two.
argosy_haproxy:
  hosts: {}

# Prometheus listens on 127.0.0.1 only. Reach it with `ssh -L 9090:127.0.0.1:9090 HOST`.
# It cannot run on a load balancer, which reaches only the health checks of the nodes.
argosy_prometheus:
  hosts:
    node-3:
  vars:
    # Alerts are sent only if you list an Alertmanager, as HOST:PORT.
    argosy_prometheus_alertmanagers: []
