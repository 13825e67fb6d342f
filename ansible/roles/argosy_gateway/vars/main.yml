---
argosy_gateway_staged_package: /var/cache/apt/archives/argosy-ansible.deb
argosy_gateway_identity: /var/lib/argosy-gateway/gateway.json
argosy_gateway_health_url: "http://{{ argosy_gateway_listen | replace('0.0.0.0:', '127.0.0.1:') | replace('[::]', '[::1]') }}/health/ready"
