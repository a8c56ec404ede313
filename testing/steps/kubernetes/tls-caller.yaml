# A caller of the shared proxy, with a certificate of its own.
apiVersion: v1
kind: Pod
metadata: {name: tls-caller}
spec:
  securityContext: {runAsNonRoot: true, runAsUser: 65532}
  initContainers:
    - name: join
      image: wardkeep:0.1.3
      args: [join, --token-file, /join/token]
      volumeMounts: [{name: wardkeep, mountPath: /data}, {name: join, mountPath: /join}]
  containers:
    - name: caller
      image: caller:1
      env: [{name: NOTES_ADDRESS, value: "wardkeep-proxy:7600"}, {name: WARDKEEP_TLS_DIR, value: /data/tls}]
      volumeMounts: [{name: wardkeep, mountPath: /data}]
  volumes:
    - {name: wardkeep, emptyDir: {}}
    - {name: join, secret: {secretName: wardkeep-client, items: [{key: token, path: token}]}}
