{{- define "argosy.name" -}}
{{- ternary .Release.Name (printf "%s-argosy" .Release.Name) (contains "argosy" .Release.Name) | trunc 50 | trimSuffix "-" -}}
{{- end -}}

{{- define "argosy.selector" -}}
app.kubernetes.io/name: argosy
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "argosy.labels" -}}
{{ include "argosy.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end -}}

{{/* What follows the name of a pod in its peer address. */}}
{{- define "argosy.peerSuffix" -}}
.{{ include "argosy.name" . }}-peers.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}:7400
{{- end -}}

{{- define "argosy.image" -}}
{{- required "set image.repository to the repository that has the image" .Values.image.repository -}}
:{{ .Values.image.tag | default .Chart.AppVersion }}{{ with .Values.image.digest }}@{{ . }}{{ end }}
{{- end -}}
