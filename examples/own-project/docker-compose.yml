# A project as it is before wardkeep. docs/guides/compose.md adds wardkeep to it in two steps.
services:
  app:
    build: .
    deploy: {replicas: 3}
    restart: unless-stopped
    environment:
      DATABASE_URL: postgres://notes:example@db/notes
    depends_on:
      db: {condition: service_healthy}

  db:
    image: postgres:15-bookworm
    restart: unless-stopped
    environment: {POSTGRES_USER: notes, POSTGRES_DB: notes, POSTGRES_PASSWORD: example}
    healthcheck: {test: [CMD, pg_isready, -h, 127.0.0.1, -U, notes], interval: 1s, retries: 60}
    volumes: ["db:/var/lib/postgresql/data"]

volumes:
  db:
