{{- $name := include "argosy.name" . }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{- include "argosy.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "argosy.selector" . | nindent 6 }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  labels: {{- include "argosy.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "argosy.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {{- include "argosy.selector" . | nindent 14 }}
    - ports:
        - { port: 1, endPort: 7399 }
        - { port: 7401, endPort: 8442 }
        - { port: 8444, endPort: 65535 }
    {{- with .Values.networkPolicy.adminFrom }}
    - from: {{- toYaml . | nindent 8 }}
      ports:
        - { port: 8443 }
    {{- end }}
{{- end }}
