# PostgreSQL, for the notes and the supervisors.
apiVersion: v1
kind: Service
metadata: {name: db}
spec:
  selector: {app: db}
  ports: [{port: 5432}]
---
apiVersion: v1
kind: Pod
metadata: {name: db, labels: {app: db}}
spec:
  containers:
    - name: db
      image: postgres:15-bookworm
      env:
        - {name: POSTGRES_USER, value: wardkeep}
        - {name: POSTGRES_DB, value: fleet}
        - {name: POSTGRES_PASSWORD, value: only-for-tests}
      readinessProbe: {tcpSocket: {port: 5432}, periodSeconds: 2}
