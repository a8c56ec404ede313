# A caller with the proxy as a native sidecar: it starts before the caller, and stops after it. See docs/guides/kubernetes.md.
apiVersion: v1
kind: Pod
metadata: {name: caller}
spec:
  securityContext: {runAsNonRoot: true, runAsUser: 65532}
  initContainers:
    - name: proxy
      image: wardkeep:0.1.3
      restartPolicy: Always
      # It listens on 127.0.0.1:7600. With --insecure, all users of the pod may call there.
      args: [proxy, --insecure, --token-file, /join/token]
      startupProbe:
        exec: {command: [/wardkeep, health, --address, "http://127.0.0.1:7600"]}
        periodSeconds: 2
        timeoutSeconds: 5
        failureThreshold: 150
      volumeMounts:
        - {name: wardkeep, mountPath: /data}
        - {name: join, mountPath: /join}
  containers:
    - name: caller
      image: caller:1
      env: [{name: NOTES_ADDRESS, value: "127.0.0.1:7600"}]
  volumes:
    - {name: wardkeep, emptyDir: {}}
    - {name: join, secret: {secretName: wardkeep-client, items: [{key: token, path: token}]}}
