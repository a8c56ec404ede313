# The service of examples/own-project under wardkeep, with its image unchanged. docs/guides/kubernetes.md explains it.
apiVersion: v1
kind: ConfigMap
metadata: {name: notes}
data:
  node.toml: |
    interpolate = true
    ephemeral = true
    advertise = "https://[${POD_IP}]:7500"
    machine = "${MACHINE}"

    [[ward]]
    name = "notes"
    command = ["python", "app.py"]
    env = { LISTEN = "127.0.0.1:{port}" }
    serve = true
    allow = ["client/*"]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: notes}
spec:
  replicas: 3
  selector: {matchLabels: {app: notes}}
  template:
    metadata: {labels: {app: notes}}
    spec:
      securityContext: {runAsNonRoot: true, runAsUser: 65532}
      initContainers:
        - name: wardkeep
          image: wardkeep:0.1.3
          args: [copy-to, /wardkeep.d]
          volumeMounts: [{name: wardkeep, mountPath: /wardkeep.d}]
      containers:
        - name: notes
          image: notes:1
          command: [/wardkeep.d/wardkeep, serve, node, --config, /config/node.toml, --token-file, /join/token]
          env:
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: MACHINE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: WARDKEEP_TLS_DIR, value: /wardkeep.d/tls}
            - {name: DATABASE_URL, valueFrom: {secretKeyRef: {name: notes, key: database-url}}}
          readinessProbe:
            exec: {command: [/wardkeep.d/wardkeep, health, --address, "127.0.0.1:7500", --service, acme.Notes]}
            periodSeconds: 3
            timeoutSeconds: 5
          volumeMounts:
            - {name: wardkeep, mountPath: /wardkeep.d}
            - {name: config, mountPath: /config}
            - {name: join, mountPath: /join}
      volumes:
        - {name: wardkeep, emptyDir: {}}
        - {name: config, configMap: {name: notes}}
        - {name: join, secret: {secretName: wardkeep-node, items: [{key: token, path: token}]}}
