x-site: &site
  image: ${IMAGE}
  env_file: site.env
  restart: unless-stopped
  depends_on:
    release: {condition: service_completed_successfully}
    redis: {condition: service_started}

services:
  release:
    image: ${IMAGE}
    env_file: site.env
    command: python -m django migrate
    depends_on:
      db: {condition: service_healthy}
  web:
    <<: *site
    command: python -m gunicorn --bind :8000 --threads 4 shop.wsgi
    labels: {wardkeep.http: "8000", wardkeep.release_command: python -m django migrate}
  worker:
    <<: *site
    command: python -m celery -A shop.tasks worker --concurrency 2 --without-mingle --without-gossip
    deploy: {replicas: 2}
    stop_grace_period: 10m
    # As PID 1, Celery ignores SIGTERM until it has started. A stop would then take the whole grace.
    init: true
    labels: {wardkeep.release_with: web}
  beat:
    <<: *site
    command: python -m celery -A shop.tasks beat --schedule /tmp/beat
    container_name: ${IMAGE}-beat
    labels: {wardkeep.release_with: web}
  db:
    image: postgres:15-bookworm
    environment: {POSTGRES_USER: shop, POSTGRES_PASSWORD: secret-of-shop, POSTGRES_DB: shop}
    stop_signal: SIGINT
    healthcheck: {test: [CMD, pg_isready, -h, 127.0.0.1, -U, shop], interval: 2s, start_period: 2m}
    volumes: ["db:/var/lib/postgresql/data"]
  redis:
    image: shop-redis
    volumes: ["redis:/data"]
  wardkeep:
    image: wardkeep
    command: up --docker
    user: "0"
    ports: ["127.0.0.1:8000:8000"]
    volumes: ["/var/run/docker.sock:/var/run/docker.sock", "wardkeep:/data"]

volumes:
  db:
  redis:
  wardkeep:
