{{- $own := list $ "supervisor" }}
{{- /* The Service and the volume of a StatefulSet cannot be changed. */}}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name }}
{{- $headless := printf "%s-pods" .Release.Name }}
{{- $class := .Values.supervisor.volume.storageClassName }}
{{- range dig "spec" "volumeClaimTemplates" list $installed }}
{{- $class = $class | default .spec.storageClassName }}
{{- end }}
{{- define "wardkeep.supervisorState" -}}
env:
  - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
  {{- with .Values.postgresql.url }}
  - {name: WARDKEEP_STORE, value: {{ quote . }}}
  - {name: WARDKEEP_STORE_PASSWORD_FILE, value: /store/password}
  {{- if $.Values.tls.enabled }}
  - {name: WARDKEEP_STORE_SECRET_FILE, value: /store/secret}
  {{- end }}
  - {name: WARDKEEP_ADVERTISE, value: "[$(POD_IP)]:7400"}
  {{- else }}
  - {name: WARDKEEP_DATA_DIR, value: /data}
  {{- end }}
volumeMounts:
  - {name: data, mountPath: /data}
  - {name: tmp, mountPath: /tmp}
  - {name: config, mountPath: /etc/wardkeep, readOnly: true}
  {{- if .Values.postgresql.url }}
  - {name: store, mountPath: /store, readOnly: true}
  {{- end }}
{{- end }}
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "wardkeep.labels" $own | nindent 4 }}
spec:
  # Any supervisor will do: a standby passes calls on to the leader.
  selector: {{- include "wardkeep.selector" $own | nindent 4 }}
  ports:
    - {name: grpc, port: 7400}
    - {name: metrics, port: 7480}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $headless }}
  labels: {{- include "wardkeep.labels" $own | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "wardkeep.selector" $own | nindent 4 }}
  ports:
    - {name: grpc, port: 7400}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "wardkeep.labels" $own | nindent 4 }}
data:
  supervisor.toml: {{ toJson .Values.supervisor.config }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "wardkeep.labels" $own | nindent 4 }}
spec:
  serviceName: {{ .Values.supervisor.serviceName | default (dig "spec" "serviceName" $headless $installed) }}
  replicas: {{ include "wardkeep.supervisors" . }}
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "wardkeep.selector" $own | nindent 6 }}
  template:
    metadata:
      labels: {{- include "wardkeep.labels" $own | nindent 8 }}
      annotations:
        checksum/config: {{ sha256sum .Values.supervisor.config | quote }}
        {{- range $key, $value := .Values.supervisor.podAnnotations }}
        {{ $key }}: {{ quote $value }}
        {{- end }}
    spec:
      {{- include "wardkeep.pod" $own | nindent 6 }}
      {{- if .Values.tls.enabled }}
      serviceAccountName: {{ .Release.Name }}
      initContainers:
        # Creates the certificate authority, unless it exists. Nobody needs the token that comes with it.
        - name: authority
          {{- include "wardkeep.container" $own | nindent 10 }}
          args: [tls, init, --name, {{ include "wardkeep.host" . }}, --ttl, 1s, --token-file, /tmp/unused-token]
          {{- include "wardkeep.supervisorState" . | nindent 10 }}
      {{- else }}
      automountServiceAccountToken: false
      {{- end }}
      containers:
        - name: supervisor
          {{- include "wardkeep.container" $own | nindent 10 }}
          args:
            - serve
            - supervisor
            - --config=/etc/wardkeep/supervisor.toml
            - "--listen={{ .Values.listenAddress }}:7400"
            - "--http-listen={{ .Values.listenAddress }}:7480"
            {{- if .Values.supervisor.publicMetrics }}
            - --public-metrics
            {{- end }}
            {{- if not .Values.tls.enabled }}
            - --insecure
            {{- end }}
            {{- range $namespace, $roles := include "wardkeep.roles" . | fromJson }}
            {{- range $roles }}
            - --join-secret={{ . }}={{ $namespace }}/{{ $.Release.Name }}-{{ . }}
            {{- end }}
            {{- end }}
          {{- include "wardkeep.supervisorState" . | nindent 10 }}
          ports:
            - {name: grpc, containerPort: 7400}
            - {name: metrics, containerPort: 7480}
          # It may have to migrate a large store first.
          startupProbe:
            tcpSocket: {port: grpc}
            periodSeconds: 2
            failureThreshold: 900
          # The kubelet's own gRPC probe has no TLS.
          readinessProbe:
            exec: {command: [/wardkeep, health, --timeout, 3s]}
            periodSeconds: 3
            timeoutSeconds: 5
          # Not its health: a supervisor whose database is away is not ready, and a restart would not help.
          livenessProbe:
            tcpSocket: {port: grpc}
            failureThreshold: 6
      volumes:
        - {name: tmp, emptyDir: {}}
        - {name: config, configMap: {name: {{ .Release.Name }}}}
        {{- if .Values.postgresql.url }}
        - {name: data, emptyDir: {}}
        - {name: store, secret: {secretName: {{ quote .Values.postgresql.existingSecret }}, defaultMode: 0440}}
        {{- end }}
  {{- if not .Values.postgresql.url }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ .Values.supervisor.volume.size }}}}
        {{- if kindIs "string" $class }}
        storageClassName: {{ quote $class }}
        {{- end }}
  {{- end }}
---
{{ include "wardkeep.disruptionBudget" $own }}
