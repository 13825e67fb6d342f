---
argument_specs:
  main:
    short_description: Install Prometheus with the alert rules for Argosy
    description: Replaces the configuration file of Prometheus. Scrapes every host in the group C(argosy).
    options:
      argosy_prometheus_listen:
        description: The address and port of the web interface. Any but a loopback address needs C(basic_auth_users).
        type: str
        default: 127.0.0.1:9090
      argosy_prometheus_web_config:
        description: The web configuration of Prometheus, with C(basic_auth_users) and C(tls_server_config).
        type: raw
        default: {}
      argosy_prometheus_scrape_interval:
        description: The time between scrapes, and between evaluations of the rules.
        type: str
        default: 15s
      argosy_prometheus_alertmanagers:
        description: The Alertmanagers to notify, as HOST:PORT.
        type: list
        elements: str
        default: []
      argosy_prometheus_token_file:
        description: A file on the Prometheus host with the API token of a viewer. By default, the role creates one.
        type: str
        default: ""
      argosy_prometheus_extra_ca:
        description: The CA of a custom certificate on the admin port, in PEM format.
        type: str
        default: ""

  read_node:
    short_description: Read the CA certificate and the alert rules from a node, before the role runs
    options: {}
