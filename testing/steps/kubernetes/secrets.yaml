# What chart.py needs beside the chart and the examples.
apiVersion: v1
kind: Secret
metadata: {name: wardkeep-store}
stringData: {password: only-for-tests, secret: only-for-tests-0123456789abcdef0123456789}
---
apiVersion: v1
kind: Secret
metadata: {name: notes}
stringData: {database-url: "postgres://wardkeep:only-for-tests@db.default/fleet"}
