{{- $name := include "argosy.name" . }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-peers
  labels:
    {{- include "argosy.labels" . | nindent 4 }}
    app.kubernetes.io/component: peers
spec:
  clusterIP: None
  # Nodes must find each other in order to become ready.
  publishNotReadyAddresses: true
  selector: {{- include "argosy.selector" . | nindent 4 }}
  ports:
    - { name: peer, port: 7400 }
    - { name: admin, port: 8443 }
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-admin
  labels: {{- include "argosy.labels" . | nindent 4 }}
spec:
  selector: {{- include "argosy.selector" . | nindent 4 }}
  ports:
    - { name: admin, port: 8443 }
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "argosy.labels" . | nindent 4 }}
  annotations: {{- toYaml .Values.service.annotations | nindent 4 }}
spec:
  type: {{ .Values.service.type }}
  {{- with .Values.service.loadBalancerIP }}
  loadBalancerIP: {{ quote . }}
  {{- end }}
  {{- with .Values.service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  {{- if ne .Values.service.type "ClusterIP" }}
  externalTrafficPolicy: {{ .Values.service.externalTrafficPolicy }}
  {{- end }}
  selector: {{- include "argosy.selector" . | nindent 4 }}
  ports: {{- toYaml .Values.service.ports | nindent 4 }}
{{- range until (ternary (int .Values.replicas) 0 .Values.ftp.enabled) }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-ftp-{{ . }}
  labels: {{- include "argosy.labels" $ | nindent 4 }}
  {{- $own := dict }}
  {{- if $.Values.ftp.nodeAnnotations }}{{ $own = index $.Values.ftp.nodeAnnotations . }}{{ end }}
  annotations: {{- merge (dict) $own $.Values.ftp.annotations | toYaml | nindent 4 }}
spec:
  type: {{ $.Values.ftp.type }}
  {{- if $.Values.ftp.loadBalancerIPs }}
  loadBalancerIP: {{ index $.Values.ftp.loadBalancerIPs . | quote }}
  {{- end }}
  {{- if ne $.Values.ftp.type "ClusterIP" }}
  {{- with $.Values.ftp.loadBalancerSourceRanges | default $.Values.service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  # A data connection is accepted only from the address of its control connection.
  externalTrafficPolicy: Local
  {{- end }}
  # A session on a stopping node still opens data connections.
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: {{ $name }}-{{ . }}
  ports:
    - { name: ftp, port: {{ $.Values.ftp.port }}, targetPort: 2121 }
    {{- range until (int $.Values.ftp.passivePorts.count) }}
    - { name: data-{{ . }}, port: {{ add $.Values.ftp.passivePorts.first . }} }
    {{- end }}
{{- end }}
