services:
  proxy:
    image: wardkeep
    command: proxy --listen 0.0.0.0:50051 --insecure --member dns:///app:50051 --directory supervisor:7400
    ports: ["127.0.0.1:50051:50051"]
    healthcheck: {test: [CMD, /wardkeep, health, --address, "127.0.0.1:50051"]}
    restart: unless-stopped

  supervisor:
    image: wardkeep
    command: serve supervisor --config /supervisor.toml
    user: "0"
    ports: ["127.0.0.1:7480:7480"]
    volumes:
      - ./supervisor.toml:/supervisor.toml:ro
      - supervisor:/data
      - /var/run/docker.sock:/var/run/docker.sock
    restart: unless-stopped

volumes:
  supervisor:
