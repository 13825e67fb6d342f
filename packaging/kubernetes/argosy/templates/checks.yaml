{{- /* Refuses combinations of values in which one would have no effect. values.schema.json checks single values. */}}
{{- $service := .Values.service }}
{{- $ftp := .Values.ftp }}
{{- if and (ne $service.type "LoadBalancer") (or $service.loadBalancerIP $service.loadBalancerSourceRanges) }}
{{- fail "service.loadBalancerIP and service.loadBalancerSourceRanges need service.type LoadBalancer" }}
{{- end }}

{{- if $ftp.enabled }}
{{- if and (ne $ftp.type "LoadBalancer") (or $ftp.loadBalancerIPs $ftp.loadBalancerSourceRanges) }}
{{- fail "ftp.loadBalancerIPs and ftp.loadBalancerSourceRanges need ftp.type LoadBalancer" }}
{{- end }}
{{- if and (eq $ftp.type "NodePort") $service.loadBalancerSourceRanges }}
{{- fail "service.loadBalancerSourceRanges cannot protect FTP with ftp.type NodePort" }}
{{- end }}
{{- range list "loadBalancerIPs" "nodeAnnotations" }}
{{- if not (has (len (get $ftp .)) (list 0 (int $.Values.replicas))) }}
{{- fail (printf "ftp.%s needs one entry for each replica" .) }}
{{- end }}
{{- end }}
{{- end }}

{{- if and .Values.networkPolicy.enabled (not .Values.networkPolicy.adminFrom) }}
{{- if .Values.serviceMonitor.enabled }}
{{- fail "the network policy closes the admin port, which has the metrics: add Prometheus to networkPolicy.adminFrom" }}
{{- end }}
{{- range $service.ports }}
{{- if has (toString (.targetPort | default .port)) (list "8443" "admin") }}
{{- fail "service.ports publishes the admin port, which the network policy closes: add its clients to networkPolicy.adminFrom" }}
{{- end }}
{{- end }}
{{- end }}
