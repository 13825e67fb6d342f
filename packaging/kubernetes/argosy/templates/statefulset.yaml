{{- $name := include "argosy.name" . }}
{{- $peers := list }}
{{- range until (int .Values.replicas) }}
{{- $peers = append $peers (printf "%s-%d%s" $name . (include "argosy.peerSuffix" $)) }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "argosy.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-peers
  # A cluster forms only when all its nodes run. Upgrades still replace one pod at a time.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels: {{- include "argosy.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- mergeOverwrite (dict) .Values.podLabels (include "argosy.labels" . | fromYaml) | toYaml | nindent 8 }}
      annotations: {{- toYaml .Values.podAnnotations | nindent 8 }}
    spec:
      automountServiceAccountToken: false
      # The variables of a Service named `argosy` would look like settings.
      enableServiceLinks: false
      serviceAccountName: {{ .Values.serviceAccountName | quote }}
      priorityClassName: {{ .Values.priorityClassName | quote }}
      imagePullSecrets: {{- toYaml .Values.image.pullSecrets | nindent 8 }}
      nodeSelector: {{- toYaml .Values.nodeSelector | nindent 8 }}
      tolerations: {{- toYaml .Values.tolerations | nindent 8 }}
      terminationGracePeriodSeconds: {{ add .Values.drainSeconds 90 }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 740
        runAsGroup: 740
        fsGroup: 740
        # Otherwise each start would make the node's key readable by its group.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "argosy.selector" . | nindent 14 }}
      {{- if not .Values.allowSharedHosts }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "argosy.selector" . | nindent 18 }}
      {{- end }}
      containers:
        - name: argosy
          image: {{ include "argosy.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          env:
            - name: ARGOSY_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - { name: ARGOSY_PEER_ADDRESS, value: "$(ARGOSY_NAME){{ include "argosy.peerSuffix" . }}" }
            # The root of the volume belongs to root.
            - { name: ARGOSY_DATA, value: /var/lib/argosy/node }
            - { name: ARGOSY_ADMIN_NAMES, value: "{{ $name }}-admin,{{ $name }}-admin.{{ .Release.Namespace }}.svc" }
            - { name: ARGOSY_BOOTSTRAP, value: auto }
            - { name: ARGOSY_BOOTSTRAP_PEERS, value: {{ join "," $peers | quote }} }
            - { name: ARGOSY_BOOTSTRAP_SECRET_FILE, value: /etc/argosy/secret }
            - { name: ARGOSY_APPLY_FILE, value: /etc/argosy/objects.yaml }
            - { name: ARGOSY_SHUTDOWN_DELAY, value: 15s }
            - { name: ARGOSY_DRAIN_TIMEOUT, value: "{{ int .Values.drainSeconds }}s" }
            {{- with .Values.env }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            - { name: peer, containerPort: 7400 }
            - { name: admin, containerPort: 8443 }
          # An empty node opens the admin port once it has found its cluster. A restart while it waits is harmless.
          startupProbe:
            httpGet: { path: /health/live, port: admin, scheme: HTTPS }
            periodSeconds: 2
            failureThreshold: 900
          livenessProbe:
            httpGet: { path: /health/live, port: admin, scheme: HTTPS }
            timeoutSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /health/ready, port: admin, scheme: HTTPS }
            periodSeconds: 3
            timeoutSeconds: 5
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/argosy }
            - { name: settings, mountPath: /etc/argosy, readOnly: true }
            {{- if .Values.files.existingClaim }}
            - { name: files, mountPath: /srv/argosy }
            {{- end }}
            {{- with .Values.volumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - name: settings
          projected:
            defaultMode: 0440
            sources:
              - secret:
                  name: {{ .Values.existingBootstrapSecret | default (printf "%s-bootstrap" $name) }}
                  items: [{ key: secret, path: secret }]
              - secret: { name: {{ $name }}-objects }
        {{- with .Values.files.existingClaim }}
        - name: files
          persistentVolumeClaim: { claimName: {{ . }} }
        {{- end }}
        {{- with .Values.volumes }}{{ toYaml . | nindent 8 }}{{ end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- if kindIs "string" .Values.data.storageClass }}
        storageClassName: {{ .Values.data.storageClass | quote }}
        {{- end }}
        resources:
          requests: { storage: {{ .Values.data.size }} }
