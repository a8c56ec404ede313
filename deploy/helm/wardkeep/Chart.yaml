apiVersion: v2
name: wardkeep
description: Supervision, load balancing, hedging and canary deploys for gRPC and HTTP services
type: application
version: 0.1.3
appVersion: 0.1.3
# The `sleep` action of preStop hooks needs it.
kubeVersion: ">=1.30.0-0"
