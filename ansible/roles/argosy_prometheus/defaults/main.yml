---
# meta/argument_specs.yml describes these variables.
argosy_prometheus_listen: 127.0.0.1:9090
argosy_prometheus_web_config: {}
argosy_prometheus_scrape_interval: 15s
argosy_prometheus_alertmanagers: []
argosy_prometheus_extra_ca: ""
argosy_prometheus_token_file: ""
