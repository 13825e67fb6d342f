# The demo's objects, in the format of `argosy apply`. bootstrap.rs fills in the placeholders.
- kind: settings
  name: cluster
  spec:
    public_host: 127.0.0.1
    organization: Example Ltd
    audit: { hash_files: true }
- kind: storage
  name: files
  spec:
    root: {{files}}
- kind: account
  name: demo
  spec:
    home: { storage: files, folder: /demo, grants: [{allow: [all], deny: [links]}] }
    password: {{password}}
    sharing: { allow: all }
    keys:
      - {{public-key}}
- kind: certificate
  name: demo
  spec:
    self_signed:
      names: [localhost, 127.0.0.1, 127.0.0.2, 127.0.0.3, 127.0.0.9]
- kind: gateway
  name: gateway
  spec:
    address: {{gateway-address}}
    service_address: 127.0.0.9
- kind: service
  name: sftp
  spec:
    port: {{sftp}}
    host_keys: {{host-keys}}
    gateways: [gateway]
- kind: service
  name: ftps
  spec:
    type: ftps
    port: {{ftps}}
    gateways: [gateway]
    tls: { certificates: [demo] }
- kind: service
  name: ftps-implicit
  spec:
    type: ftps-implicit
    port: {{ftps-implicit}}
    gateways: [gateway]
    tls: { certificates: [demo] }
- kind: service
  name: http
  spec:
    type: http
    port: {{http}}
    gateways: [gateway]
    publish_unencrypted: true
- kind: service
  name: https
  spec:
    type: https
    port: {{https}}
    gateways: [gateway]
    tls: { certificates: [demo] }
- kind: event-handler
  name: arrivals
  spec:
    filter: { events: [file-arrived] }
    action: { type: file, format: csv }
- kind: transfer
  name: dispatch-pdfs
  spec:
    source: { storage: files, path: /demo/inbox, include: ["*.pdf"] }
    destinations: [{ storage: files, path: /demo/outbox, overwrite: rename }]
    after: archive
# Two partners, for which history.rs invents a day of orders.
- kind: account
  name: acme
  spec:
    description: Acme Corp, a sample partner
    home: { storage: files, folder: /suppliers/acme, grants: [{allow: [all], deny: [links]}] }
    password: {{password}}
- kind: account
  name: globex
  spec:
    description: Globex Inc, a sample partner
    home: { storage: files, folder: /suppliers/globex, grants: [{allow: [all], deny: [links]}] }
    password: {{password}}
- kind: transfer
  name: orders
  spec:
    source: { storage: files, path: /suppliers, recursive: true }
    destinations: [{ storage: files, path: /erp, overwrite: replace }]
    after: archive
    archive: { path: /archive }
    error_folder: { path: /failed }
- kind: expected-file
  name: acme-orders
  spec: { account: acme, include: ["*.csv"], cron: "0 6 * * *", window: 6h }
- kind: expected-file
  name: globex-orders
  spec: { account: globex, include: ["*.csv"], cron: "0 0 * * *", window: 2h }
