{{- $name := include "argosy.name" . }}
{{- if not .Values.existingBootstrapSecret }}
{{- $existing := lookup "v1" "Secret" .Release.Namespace (printf "%s-bootstrap" $name) }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-bootstrap
  labels: {{- include "argosy.labels" . | nindent 4 }}
data:
  secret: {{ dig "data" "secret" (randAlphaNum 48 | b64enc) $existing }}
---
{{- end }}
{{- $objects := .Values.objects }}
{{- if .Values.ftp.enabled }}
{{- if and (ne .Values.ftp.spec.type "ftp") (not .Values.ftp.spec.tls) }}
{{- fail "FTPS needs a certificate: add one to objects, and name it in ftp.spec.tls.certificates" }}
{{- end }}
{{- $ports := .Values.ftp.passivePorts }}
{{- $nodes := dict }}
{{- range $index, $address := .Values.ftp.passiveAddresses | default .Values.ftp.loadBalancerIPs }}
{{- $_ := set $nodes (printf "%s-%d" $name $index) (dict "passive_address" $address) }}
{{- end }}
{{- $range := printf "%d-%d" (int $ports.first) (add $ports.first $ports.count -1) }}
{{- $spec := merge (dict "port" 2121 "nodes" $nodes "ftp" (dict "passive_ports" $range)) .Values.ftp.spec }}
{{- $objects = append $objects (dict "kind" "service" "name" "ftp" "spec" $spec) }}
{{- end }}
{{- if .Values.adoptFiles }}
{{- $objects = dict "objects" $objects "adopt_files" true }}
{{- end }}
# A Secret, because objects can have passwords.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-objects
  labels: {{- include "argosy.labels" . | nindent 4 }}
data:
  objects.yaml: {{ toJson $objects | b64enc }}
