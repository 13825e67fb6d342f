{{- if .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "argosy.name" . }}
  labels:
    {{- include "argosy.labels" . | nindent 4 }}
    {{- with .Values.serviceMonitor.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  # The alert rules and the dashboard expect the job `argosy`.
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels:
      {{- include "argosy.selector" . | nindent 6 }}
      app.kubernetes.io/component: peers
  endpoints:
    - port: admin
      scheme: https
      # The alert rules compare nodes whose labels differ only in `instance`, and the metrics have their own label `service`.
      relabelings:
        - { action: replace, sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance }
        - { action: replace, replacement: {{ quote .Release.Name }}, targetLabel: release }
        - { action: labeldrop, regex: pod|service|container|endpoint }
      {{- $secret := .Values.serviceMonitor.tokenSecret | default (printf "%s-monitoring" (include "argosy.name" .)) }}
      authorization:
        credentials: { name: {{ quote $secret }}, key: token }
      {{- /* Prometheus connects to the address of a pod. Every node's certificate has the name localhost. */}}
      {{- $verified := dict "serverName" "localhost" "ca" (dict "secret" (dict "name" $secret "key" "ca.crt")) }}
      tlsConfig: {{- toYaml (.Values.serviceMonitor.tlsConfig | default $verified) | nindent 8 }}
{{- end }}
{{- if .Values.prometheusRule.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "argosy.name" . }}
  labels:
    {{- include "argosy.labels" . | nindent 4 }}
    {{- with .Values.prometheusRule.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec: {{- .Files.Get "files/alerts.yml" | nindent 2 }}
{{- end }}
{{- if .Values.dashboard.enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "argosy.name" . }}-dashboard
  labels:
    {{- include "argosy.labels" . | nindent 4 }}
    {{- with .Values.dashboard.labels }}{{ toYaml . | nindent 4 }}{{ end }}
data:
  argosy.json: {{ .Files.Get "files/dashboard.json" | mustFromJson | toJson | quote }}
{{- end }}
