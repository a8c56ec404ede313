services:
  nginx:
    image: shop-nginx
    restart: unless-stopped
    ports: ["127.0.0.1:${PORT}:80"]
    volumes: ["./nginx.conf:/nginx.conf:ro"]
  web:
    image: ${IMAGE}
    restart: unless-stopped
    environment: {SETTING: "${SETTING}"}
    healthcheck: {test: [CMD, grep, -q, ":1F40 00000000:0000", /proc/net/tcp], interval: 2s}
    depends_on: &needs
      db: {condition: service_healthy}
      migrate: {condition: service_completed_successfully}
    labels: {wardkeep.http: "8000", wardkeep.stop_first: "false", wardkeep.release_command: python /shop.py migrate}
  worker:
    image: ${IMAGE}
    command: python /shop.py worker
    restart: unless-stopped
    depends_on: *needs
    labels: {wardkeep.watch: "true"}
  migrate:
    image: ${IMAGE}
    command: python /shop.py migrate
    depends_on:
      db: {condition: service_healthy}
  db:
    image: postgres:15-bookworm
    entrypoint: sh -e /db.sh
    user: "999"
    restart: unless-stopped
    stop_signal: SIGINT
    environment: {TABLES: "${TABLES}"}
    healthcheck: {test: [CMD, pg_isready, -h, 127.0.0.1, -U, shop, -d, postgres], interval: 2s, retries: 4}
    volumes: ["db:/var/lib/postgresql/data", "./db.sh:/db.sh:ro"]
    labels: {wardkeep.watch: "true"}
  wardkeep:
    profiles: [wardkeep]
    image: wardkeep
    command: up --docker
    user: "0"
    restart: unless-stopped
    volumes: ["/var/run/docker.sock:/var/run/docker.sock", "wardkeep:/data"]

volumes:
  db:
  wardkeep:
