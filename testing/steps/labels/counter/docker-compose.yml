services:
  web:
    build: .
    restart: unless-stopped
    volumes: ["count:/saved"]
    labels: {wardkeep.http: "8000", wardkeep.release_command: python /counter.py migrate}
  wardkeep:
    image: wardkeep
    command: up --docker
    user: "0"
    restart: unless-stopped
    ports: ["127.0.0.1:8013:8000"]
    volumes: ["/var/run/docker.sock:/var/run/docker.sock", "wardkeep:/data"]

volumes:
  count:
  wardkeep:
