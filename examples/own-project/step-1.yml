services:
  proxy:
    image: wardkeep
    command: proxy --listen 0.0.0.0:50051 --insecure --member dns:///app:50051
    ports: ["127.0.0.1:50051:50051"]
    healthcheck: {test: [CMD, /wardkeep, health, --address, "127.0.0.1:50051"]}
    restart: unless-stopped
