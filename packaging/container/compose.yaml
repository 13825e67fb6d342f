# Three Argosy nodes behind HAProxy, with their files on three Garage nodes, on one machine:
#
#   docker compose build
#   docker compose up --detach
#   docker compose exec node-1 argosy account create alice --home-storage files --password
#   sftp -P 2022 alice@127.0.0.1
#
# See "Installation" in the manual.

name: argosy

x-node: &node
  image: localhost/argosy
  pull_policy: never
  # A restart policy cannot exempt an exit code, so stop a removed node yourself.
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  stop_grace_period: 90s

x-garage: &garage
  <<: *node
  image: localhost/argosy-garage

x-bootstrap: &bootstrap
  ARGOSY_BOOTSTRAP: auto
  ARGOSY_BOOTSTRAP_PEERS: node-1:7400,node-2:7400,node-3:7400
  ARGOSY_BOOTSTRAP_SECRET_FILE: /etc/argosy/bootstrap-secret
  ARGOSY_APPLY_FILE: /etc/argosy/objects.yaml

services:
  node-1:
    <<: *node
    build:
      context: ../..
      dockerfile: packaging/container/Containerfile
    depends_on:
      garage-setup: { condition: service_completed_successfully }
    environment:
      <<: *bootstrap
      ARGOSY_NAME: node-1
      ARGOSY_PEER_ADDRESS: node-1:7400
    volumes: ["node-1:/var/lib/argosy", "objects:/etc/argosy:ro"]
    networks:
      default: { ipv4_address: 172.29.74.11 }

  node-2:
    <<: *node
    depends_on:
      garage-setup: { condition: service_completed_successfully }
    environment:
      <<: *bootstrap
      ARGOSY_NAME: node-2
      ARGOSY_PEER_ADDRESS: node-2:7400
    volumes: ["node-2:/var/lib/argosy", "objects:/etc/argosy:ro"]
    networks:
      default: { ipv4_address: 172.29.74.12 }

  node-3:
    <<: *node
    depends_on:
      garage-setup: { condition: service_completed_successfully }
    environment:
      <<: *bootstrap
      ARGOSY_NAME: node-3
      ARGOSY_PEER_ADDRESS: node-3:7400
    volumes: ["node-3:/var/lib/argosy", "objects:/etc/argosy:ro"]
    networks:
      default: { ipv4_address: 172.29.74.13 }

  # Generates the secrets, forms the Garage cluster, creates the bucket and exits.
  garage-setup:
    <<: *garage
    build:
      context: .
      dockerfile: garage.Containerfile
    restart: "no"
    depends_on: [garage-1, garage-2, garage-3]
    volumes:
      - garage-setup:/srv/garage
      - objects:/etc/argosy
      - ./objects.yaml:/etc/objects.yaml:ro
    networks:
      default: { ipv4_address: 172.29.74.20 }

  garage-1:
    <<: *garage
    environment: { NODE: garage-1 }
    volumes: ["garage-1:/var/lib/garage", "garage-setup:/srv/garage"]
    networks:
      default: { ipv4_address: 172.29.74.21 }

  garage-2:
    <<: *garage
    environment: { NODE: garage-2 }
    volumes: ["garage-2:/var/lib/garage", "garage-setup:/srv/garage"]
    networks:
      default: { ipv4_address: 172.29.74.22 }

  garage-3:
    <<: *garage
    environment: { NODE: garage-3 }
    volumes: ["garage-3:/var/lib/garage", "garage-setup:/srv/garage"]
    networks:
      default: { ipv4_address: 172.29.74.23 }

  haproxy:
    image: docker.io/library/haproxy:3.2.27
    command: [haproxy, -W, -db, -f, /usr/local/etc/haproxy/haproxy.cfg]
    restart: unless-stopped
    environment:
      NODE_1: 172.29.74.11
      NODE_2: 172.29.74.12
      NODE_3: 172.29.74.13
      PUBLIC_HTTPS_PORT: "8444"
      PUBLIC_FTPS_PORT: "2121"
    # HAProxy sizes its tables by this limit, which Docker may leave at a billion.
    ulimits:
      nofile: 65536
    volumes:
      - ../haproxy/haproxy.cfg:/usr/local/etc/haproxy/haproxy.cfg:ro
    # Remove `127.0.0.1:` to accept clients from other machines.
    ports:
      - 127.0.0.1:2022:2022
      - 127.0.0.1:8444:8444
      - 127.0.0.1:2121:2121
      - 127.0.0.1:50000-50299:50000-50299
    networks:
      # objects.yaml trusts PROXY headers from this address.
      default: { ipv4_address: 172.29.74.10 }

networks:
  default:
    ipam:
      config:
        - subnet: 172.29.74.0/24

volumes:
  node-1:
  node-2:
  node-3:
  garage-1:
  garage-2:
  garage-3:
  # These two have Garage's RPC secret, access key and token, and the secret with which a node joins the cluster.
  garage-setup:
  objects:
