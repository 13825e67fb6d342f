# The demo's objects, in the format of `argosy apply`. bootstrap.rs fills in the placeholders, and omits a line without a value.
- kind: settings
  name: cluster
  spec:
    public_host: 127.0.0.1
    organization: Example Ltd
    audit: { hash_files: true }
    alert_delay: 10s
- kind: storage
  name: files
  spec:
    root: {{files}}
    case_insensitive: {{ignores-case}}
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
    service_address: {{gateway-host}}
- kind: service
  name: sftp
  spec:
    port: {{sftp}}
    public_port: {{sftp-public-port}}
    nodes: {{sftp-nodes}}
    host_keys: {{host-keys}}
    gateways: [gateway]
- kind: service
  name: ftps
  spec:
    type: ftps
    port: {{ftps}}
    public_port: {{ftps-public-port}}
    nodes: {{ftps-nodes}}
    gateways: [gateway]
    tls: { certificates: [demo] }
- kind: service
  name: ftps-implicit
  spec:
    type: ftps-implicit
    port: {{ftps-implicit}}
    public_port: {{ftps-implicit-public-port}}
    nodes: {{ftps-implicit-nodes}}
    gateways: [gateway]
    tls: { certificates: [demo] }
- kind: service
  name: http
  spec:
    type: http
    port: {{http}}
    public_port: {{http-public-port}}
    nodes: {{http-nodes}}
    gateways: [gateway]
    publish_unencrypted: true
- kind: service
  name: https
  spec:
    type: https
    port: {{https}}
    public_port: {{https-public-port}}
    nodes: {{https-nodes}}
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
# Our side of every route. It sees a folder for each partner.
- kind: account
  name: erp
  spec:
    description: Our ERP system
    password: {{password}}
    keys: [{{public-key}}]
    allow_nested_homes: true
    home:
      storage: files
      folder: /erp
      grants:
        - { path: /, allow: [list] }
        - { glob: /*/inbox/*, allow: [read, delete] }
        - { glob: /*/outbox/*, allow: [write, rename] }
# A healthy drop box. history.rs invents a day of orders for it and for the next partner.
- kind: partner
  name: acme
  spec:
    company: Acme Corp
    identifiers: ["10042"]
    folders: [{ storage: files, path: /partners/acme }, { storage: files, path: /erp/acme }]
    our_accounts: [erp]
    contacts: [{ name: Ann Lee, email: edi@acme.example }]
- kind: account
  name: acme
  spec:
    partner: acme
    password: {{password}}
    keys: [{{public-key}}]
    home:
      storage: files
      folder: /partners/acme
      grants:
        - { path: /, allow: [list] }
        - { path: /inbox, allow: [list, write, rename] }
        - { path: /outbox, allow: [list, read, delete] }
- kind: transfer
  name: acme-in
  spec:
    partner: acme
    source: { storage: files, path: /partners/acme/inbox }
    destinations: [{ storage: files, path: /erp/acme/inbox, overwrite: rename }]
    after: archive
    archive: { path: /archive/acme }
    error_folder: { path: /failed/acme }
- kind: expected-file
  name: acme
  spec: { partner: acme, account: acme, folder: /inbox, include: ["PO-*.csv"], cron: "0 6 * * *" }
# A drop box with a stuck file. history.rs stores an order whose name does not match the filter.
- kind: partner
  name: globex
  spec:
    company: Globex Inc
    identifiers: ["10077"]
    folders: [{ storage: files, path: /partners/globex }, { storage: files, path: /erp/globex }]
    our_accounts: [erp]
    contacts: [{ name: Raj Patel, email: edi@globex.example }]
- kind: account
  name: globex
  spec:
    partner: globex
    password: {{password}}
    keys: [{{public-key}}]
    home:
      storage: files
      folder: /partners/globex
      grants:
        - { path: /, allow: [list] }
        - { path: /inbox, allow: [list, write, rename] }
        - { path: /outbox, allow: [list, read, delete] }
- kind: transfer
  name: globex-in
  spec:
    partner: globex
    source: { storage: files, path: /partners/globex/inbox, include: ["PO-*"] }
    trigger: { interval: 5s }
    destinations: [{ storage: files, path: /erp/globex/inbox, overwrite: rename }]
    after: archive
    archive: { path: /archive/globex }
    error_folder: { path: /failed/globex }
- kind: expected-file
  name: globex
  spec: { partner: globex, account: globex, folder: /inbox, include: ["PO-*.csv"], cron: "0 0 * * *" }
# One folder for many partners: INV_10042_1.pdf goes to Acme's outbox.
- kind: transfer
  name: invoices
  spec:
    source: { storage: files, path: /demo/to-partners, regex: "INV_(?<customer>[0-9]+)_.*" }
    destinations: [{ partner_key: { name: "{customer}" }, overwrite: rename }]
    after: archive
# An encrypted push.
- kind: partner
  name: bank
  spec:
    company: Example Bank
    folders: [{ storage: files, path: /erp/bank }]
    our_accounts: [erp]
    contacts: [{ name: Payments desk, email: payments@bank.example }]
    notes: In the demo, the account bank-server on node 1 acts as the bank's SFTP server.
- kind: storage
  name: bank
  spec:
    partner: bank
    type: sftp
    host: 127.0.0.1
    port: {{sftp}}
    username: bank-server
    private_key: {{private-key}}
    host_keys: {{fingerprints}}
# Of a real partner's key, you would import only the public half.
- kind: pgp-key
  name: bank
  spec: { partner: bank, user_id: Example Bank }
- kind: pgp-key
  name: bank-ours
  spec: { partner: bank, user_id: Example Ltd }
- kind: transfer
  name: bank-out
  spec:
    partner: bank
    source: { storage: files, path: /erp/bank/outbox }
    steps: [{ type: pgp-encrypt, recipients: [bank], sign_with: bank-ours }]
    destinations: [{ storage: bank, path: /in, overwrite: rename }]
    after: archive
- kind: account
  name: bank-server
  spec:
    description: Acts as the SFTP server of the partner bank
    home: { storage: files, folder: /bank-server, grants: [{allow: [all], deny: [links]}] }
    keys: [{{public-key}}]
