---
# meta/argument_specs.yml describes these variables.
argosy_version: "{{ argosy_package | basename | regex_replace('^argosy_([^_]+)_[^_]+[.]deb$', '\\1') }}"
argosy_address: "{{ ansible_host | default(inventory_hostname) }}"
argosy_admin_port: 8443
argosy_health_port: 8444
argosy_peer_host: "{{ argosy_address }}"
argosy_peer_port: 7400
argosy_service_address: 0.0.0.0
argosy_admin_networks: []
argosy_doctor_skip: []
argosy_learner: false
argosy_site: ""
argosy_unit_overrides: ""

argosy_objects: []
argosy_adopt_files: false
argosy_force_conflicts: false
argosy_overwrite_objects: false

argosy_drain_timeout: 600
argosy_drain_force: false
argosy_balancer_delay: 5
argosy_allow_outage: false
argosy_allow_downgrade: false

argosy_others_are_down: false

# The backup of the files needs /dev/fuse, and installs restic, rclone, fuse3 and python3-boto3.
argosy_file_backup_repository: ""
argosy_file_backup_environment: {}
argosy_file_backup_interval_hours: 1
argosy_file_backup_keep_days: 30
argosy_file_backup_exclude: []
argosy_file_backup_as_of: ""
argosy_file_backup_give_to: ""

argosy_garage_binary: ""
argosy_garage_checksum: ""
argosy_garage_address: "{{ argosy_address }}"
argosy_garage_trusted_network: false
argosy_garage_settings: {}
argosy_garage_copy_timeout: 86400
argosy_garage_accept_loss: false
