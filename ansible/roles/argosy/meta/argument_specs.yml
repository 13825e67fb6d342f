---
argument_specs:
  configure:
    short_description: Apply configuration objects
    options: &objects
      argosy_objects:
        description: Objects in the format of C(argosy apply). Objects that are not listed are left alone.
        # Any other type would let a validation error show the secrets in the objects.
        type: raw
        default: []
      argosy_adopt_files:
        description: Give users the files that their new folders already have.
        type: bool
        default: false
      argosy_force_conflicts:
        description: Use the value in C(argosy_objects) where it conflicts with another change.
        type: bool
        default: false
      argosy_overwrite_objects:
        description: Undo all other changes to the objects in C(argosy_objects), including revocations.
        type: bool
        default: false

  doctor:
    short_description: Show the findings of C(argosy doctor)
    options:
      argosy_doctor_skip:
        description: The checks whose findings are accepted.
        type: list
        elements: str
        default: []

  add_node:
    short_description: Join every host that has no node to the cluster
    options: &node
      <<: &package
        argosy_package:
          description: The Debian package, on the control node.
          type: path
          required: true
        argosy_version:
          description: The version of the package. The default is taken from its file name.
          type: str
        argosy_site:
          description: The datacenter of the host, and the zone of a new Garage node. Without it, each host is a zone.
          type: str
          default: ""
        argosy_unit_overrides:
          description: The text of a drop-in file for the systemd unit. The upgrade playbook applies changes.
          type: str
          default: ""
        argosy_garage_binary:
          description: Garage 2.3 or later, as a path on the control node or a URL. If set, every host runs Garage.
          type: str
          default: ""
        argosy_garage_checksum:
          description: The checksum of the program at a URL, as C(sha256:HEX).
          type: str
          default: ""
        argosy_garage_address:
          description: The IP address at which other Garage nodes reach this one. The default is C(argosy_address).
          type: str
        argosy_garage_trusted_network:
          description: Let a node use Garage on other hosts if its own fails. Files then cross the network unencrypted.
          type: bool
          default: false
        argosy_garage_settings:
          description: More top-level settings for C(garage.toml). The upgrade playbook applies changes.
          type: dict
          default: {}
      argosy_file_backup_repository:
        description: >-
          A restic repository outside the cluster that every host can reach, such as C(s3:https://HOST/BUCKET) or a mounted folder.
          If set, the files and the configuration are copied there, encrypted with C(argosy_backup_passphrase).
        type: str
        default: ""
      argosy_file_backup_environment:
        description: Environment variables for restic, such as C(AWS_ACCESS_KEY_ID) and C(AWS_SECRET_ACCESS_KEY).
        # Any other type would let a validation error show the secrets.
        type: raw
        default: {}
      argosy_file_backup_interval_hours:
        description: Hours between two backups of the files.
        type: int
        default: 1
      argosy_file_backup_keep_days:
        description: Days for which each backup of the files is kept.
        type: int
        default: 30
      argosy_file_backup_exclude:
        description: Storages to leave out. All other writable storages on Garage or on a file system are copied.
        type: list
        elements: str
        default: []
      argosy_file_backup_give_to: &give_to
        description: The objects that changed after the backup and may have its files, as C(account/alice,group/staff).
        type: str
        default: ""
      argosy_file_backup_as_of: &as_of
        description: Restore the last backup of the files that began by this time (RFC 3339), instead of the newest.
        type: str
        default: ""
      argosy_garage_copy_timeout:
        description: Seconds to wait for each step of copying the files, after the members have changed.
        type: int
        default: 86400
      argosy_garage_accept_loss:
        description: Replace several lost Garage nodes at once. Files that only they had are lost.
        type: bool
        default: false
      argosy_address:
        description: The IP address of the admin API, and the address that load balancers use. The default is C(ansible_host).
        type: str
      argosy_admin_networks:
        description: The networks that may reach SSH and the admin port. If empty, the firewall is not managed.
        type: list
        elements: str
        default: []
      argosy_source_addresses:
        description: Further addresses from which the host connects to the others, which their firewalls admit.
        type: list
        elements: str
      argosy_public_ports:
        description: Further ports that the firewall opens to every address, such as V(8080), V(8080-8089) or V(51820/udp).
        type: list
        elements: raw
      argosy_internal_ports:
        description: Further ports that the firewall opens to nodes, Prometheus hosts and C(argosy_admin_networks).
        type: list
        elements: raw
      argosy_health_port:
        description: The port that serves only the health checks, for load balancers.
        type: int
        default: 8444
      argosy_admin_port:
        description: The port of the admin API.
        type: int
        default: 8443
      argosy_peer_host:
        description: The IP address or DNS name at which other nodes reach this one. The default is C(argosy_address).
        type: str
      argosy_peer_port:
        description: The port for other nodes.
        type: int
        default: 7400
      argosy_service_address:
        description: The IP address that services listen on.
        type: str
        default: 0.0.0.0
      argosy_learner:
        description: Join as a node that does not vote.
        type: bool
        default: false

  main:
    short_description: Install a cluster and apply its configuration
    options:
      <<: [*node, *objects]

  remove_node:
    short_description: Drain a node, remove it from the cluster and delete its keys
    options: &removal
      <<: &drain
        argosy_drain_timeout:
          description: Seconds to wait for the uploads and downloads of a node.
          type: int
          default: 600
        argosy_drain_force:
          description: Close the uploads and downloads that remain after that time, instead of failing.
          type: bool
          default: false
      argosy_node: &target
        description: The name of the node.
        type: str
        required: true

  replace_node:
    short_description: Replace a node that is lost or broken with a new one of the same name
    options:
      <<: [*node, *removal]

  change_address:
    short_description: Find the hosts whose addresses differ from the inventory
    options:
      <<: [*drain, *objects]

  upgrade:
    short_description: Check the cluster and choose the nodes to upgrade
    options: *package

  upgrade_node:
    short_description: Drain, upgrade and restart one node
    options:
      <<: [*package, *drain]
      argosy_balancer_delay:
        description: Seconds that load balancers need to notice a ready node, before the next one is drained.
        type: int
        default: 5
      argosy_allow_outage:
        description: Drain a node even if no other node serves clients.
        type: bool
        default: false
      argosy_allow_downgrade:
        description: Accept a package with a lower version.
        type: bool
        default: false

  rotate_garage_secrets:
    short_description: Replace Garage's RPC secret, and the access keys and admin tokens of the storages
    options: {}

  backup:
    short_description: Save an encrypted backup on the control node
    options: &backup
      argosy_backup_file:
        description: The backup file, on the control node.
        type: path
        required: true
      argosy_backup_passphrase:
        description: The passphrase of the backup.
        type: str
        required: true
        no_log: true

  restore:
    short_description: Create a cluster from a backup, on hosts that have no node
    options:
      <<: [*node, *backup]

  restore_files:
    short_description: Restore missing files into a running cluster
    options:
      argosy_file_backup_folder:
        description: What to restore, as C(STORAGE:/FOLDER).
        type: str
        required: true
      argosy_file_backup_as_of: *as_of
      argosy_file_backup_give_to: *give_to
      argosy_allow_outage:
        description: Restore empty files to Garage too, which refuses other writes meanwhile.
        type: bool
        default: false

  recover:
    short_description: Turn a surviving node into a cluster of its own
    options:
      argosy_node: *target
      argosy_others_are_down:
        description: Confirms that all other nodes are powered down and will not start again.
        type: bool
        default: false
