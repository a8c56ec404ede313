# Adds wardkeep to docker-compose.yml with labels, and an HTTP front. No image changes. See docs/guides/compose.md.
services:
  web:
    build: {context: ., dockerfile: web.Dockerfile}
    deploy: {replicas: 3}
    restart: unless-stopped
    environment: {NOTES: "wardkeep:50051"}
    labels: {wardkeep.http: "8000"}
  app:
    labels: {wardkeep.grpc: "50051"}
  db:
    labels: {wardkeep.watch: "true"}
  wardkeep:
    image: wardkeep
    command: up --docker
    user: "0"
    restart: unless-stopped
    ports: ["127.0.0.1:8000:8000", "127.0.0.1:7480:7480"]
    volumes: ["/var/run/docker.sock:/var/run/docker.sock", "wardkeep:/data"]

volumes:
  wardkeep:
