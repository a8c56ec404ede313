{{- if .Values.proxy.enabled }}
{{- $own := list $ "proxy" }}
{{- $name := printf "%s-proxy" .Release.Name }}
{{- $plaintext := or .Values.proxy.plaintextCallers (not .Values.tls.enabled) }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "wardkeep.labels" $own | nindent 4 }}
spec:
  selector: {{- include "wardkeep.selector" $own | nindent 4 }}
  ports:
    - {name: calls, port: 7600}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels: {{- include "wardkeep.labels" $own | nindent 4 }}
spec:
  replicas: {{ .Values.proxy.replicas }}
  strategy: {rollingUpdate: {maxUnavailable: 0}}
  selector:
    matchLabels: {{- include "wardkeep.selector" $own | nindent 6 }}
  template:
    metadata:
      labels: {{- include "wardkeep.labels" $own | nindent 8 }}
      annotations: {{ toJson .Values.proxy.podAnnotations }}
    spec:
      {{- include "wardkeep.pod" $own | nindent 6 }}
      automountServiceAccountToken: false
      # The pause below, and 30 s for calls in progress.
      terminationGracePeriodSeconds: 40
      {{- if .Values.tls.enabled }}
      initContainers:
        # Gets a certificate that is valid for the names of the Service.
        - name: join
          {{- include "wardkeep.container" $own | nindent 10 }}
          args:
            - join
            - --token-file=/join/token
            - --host={{ $name }}
            - --host={{ $name }}.{{ .Release.Namespace }}
            - --host={{ $name }}.{{ .Release.Namespace }}.svc
            - --host={{ $name }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain | default "cluster.local" }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: join, mountPath: /join, readOnly: true}
      {{- end }}
      containers:
        - name: proxy
          {{- include "wardkeep.container" $own | nindent 10 }}
          args:
            - proxy
            - "--listen={{ .Values.listenAddress }}:7600"
            - --directory={{ ternary "https" "http" .Values.tls.enabled }}://{{ include "wardkeep.host" . }}:7400
            {{- if $plaintext }}
            - --insecure
            {{- end }}
            {{- range .Values.proxy.args }}
            - {{ quote . }}
            {{- end }}
          ports:
            - {name: calls, containerPort: 7600}
          volumeMounts:
            - {name: data, mountPath: /data}
          readinessProbe:
            tcpSocket: {port: calls}
            periodSeconds: 2
          livenessProbe:
            tcpSocket: {port: calls}
            failureThreshold: 6
          # New connections arrive until all machines have taken the pod out of the Service.
          lifecycle: {preStop: {sleep: {seconds: 5}}}
      volumes:
        - {name: data, emptyDir: {medium: Memory}}
        {{- if .Values.tls.enabled }}
        # With `items`, the pod waits until the supervisor has written the token.
        - name: join
          secret:
            secretName: {{ .Release.Name }}-{{ ternary "client" "proxy" $plaintext }}
            items: [{key: token, path: token}]
        {{- end }}
---
{{ include "wardkeep.disruptionBudget" $own }}
{{- end }}
