# The initial objects of the cluster in compose.yaml. They are applied when the cluster is created, and after a change.
# garage-start adds the storage `files`.
- kind: certificate
  name: self-signed
  spec:
    self_signed:
      names: [localhost, 127.0.0.1]
- kind: service
  name: sftp
  spec:
    port: 2022
    host_keys: [ed25519, ecdsa, rsa]
    proxy_networks: [172.29.74.10/32]
- kind: service
  name: https
  spec:
    type: https
    port: 8444
    tls: { certificates: [self-signed] }
    proxy_networks: [172.29.74.10/32]
- kind: service
  name: ftps
  spec:
    type: ftps
    port: 2121
    tls: { certificates: [self-signed] }
    proxy_networks: [172.29.74.10/32]
    # The address at which clients reach the published ports.
    ftp: { passive_address: 127.0.0.1 }
    nodes:
      node-1: { passive_ports: 50000-50099 }
      node-2: { passive_ports: 50100-50199 }
      node-3: { passive_ports: 50200-50299 }
