# A supervisor and three nodes that answer the same code searches in three different ways.
#
#     docker-compose up --build -d              (or: docker compose ...)
#     docker-compose exec supervisor /wardkeep status
#     docker-compose exec supervisor /wardkeep call wardkeep.examples.v1.Search/Search '{"query":"fn main","limit":3}' -n 3
#     docker-compose down -v
#
# With a dashboard (Grafana at http://localhost:3000), traces (Jaeger, port 16686) and metrics (Prometheus,
# port 9090):
#
#     docker-compose --env-file deploy/obs/obs.env --profile obs up --build -d
#
# To run more nodes of one kind, add for example --scale scan=2. The name of each node contains the name of
# its container.
#
# Nodes and supervisor use mutual TLS. The service `tls-init` creates the authority once, and at each `up` a
# token with which nodes can join for an hour. Metrics are open to this network and to the host.
#
# The host reaches the supervisor at 127.0.0.1:7400, once it has joined (see docs/compose.md). The nodes can
# only be reached from the network below. That is why the calls above run in a container.
#
# To let the supervisor restart the containers of nodes that do not answer (docs/compose.md says what access
# this gives away):
#
#     export DOCKER_GID=$(stat -c %g /var/run/docker.sock)
#     docker-compose --profile docker-launcher up --build -d supervisor-with-docker
#     docker-compose exec supervisor-with-docker /wardkeep status
#     docker-compose --profile docker-launcher down -v
#
# Three supervisors that share a PostgreSQL database, with nodes of their own (docs/high-availability.md):
#
#     docker-compose --profile ha up --build -d ha-scan ha-trigram ha-sqlite
#     docker-compose exec supervisors /wardkeep status
#     docker-compose --profile ha down -v

x-hardened: &hardened
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  pids_limit: 256
  stop_grace_period: 20s
  networks: [wardkeep]

# By default no traces are exported, because nothing receives them. deploy/obs/obs.env sets the collector of
# the profile "obs". The profile has no store for logs. Read them with `docker-compose logs`.
x-telemetry: &telemetry
  OTEL_EXPORTER_OTLP_ENDPOINT: ${OTEL_EXPORTER_OTLP_ENDPOINT:-}
  OTEL_LOGS_EXPORTER: none

# Services of the profile "obs". Their ports are open to the host only.
x-obs: &obs
  <<: *hardened
  profiles: [obs]

x-node: &node
  <<: *hardened
  image: wardkeep-code-search
  build:
    context: .
    target: code-search
  mem_limit: 1g
  environment:
    <<: *telemetry
    WARDKEEP_SUPERVISOR: https://supervisor:7400
    WARDKEEP_TOKEN_FILE: /join/token
  volumes: ["join:/join:ro"]
  depends_on: &after-init
    tls-init: {condition: service_completed_successfully}
  tmpfs: ["/tmp:mode=1777,size=64m"]

x-supervisor: &supervisor
  <<: *hardened
  image: wardkeep
  build:
    context: .
    target: wardkeep
  environment: *telemetry
  mem_limit: 256m
  ports: ["127.0.0.1:7400:7400", "127.0.0.1:7480:7480"]
  tmpfs: ["/tmp:mode=1777,size=16m"]

# Services of the profile "ha". The name `supervisors` has a record for each of the three.
x-ha-supervisor: &ha-supervisor
  <<: *supervisor
  profiles: [ha]
  ports: []
  environment:
    <<: *telemetry
    WARDKEEP_STORE: postgres://wardkeep@postgres/fleet
    WARDKEEP_STORE_PASSWORD_FILE: /secrets/password
    WARDKEEP_STORE_SECRET_FILE: /secrets/authority

x-ha-node: &ha-node
  <<: *node
  profiles: [ha]
  environment:
    <<: *telemetry
    WARDKEEP_SUPERVISOR: https://supervisors:7400
    WARDKEEP_TOKEN_FILE: /join/token
  volumes: ["ha-join:/join:ro"]
  depends_on:
    supervisors: {condition: service_started}

x-postgres: &postgres
  <<: *hardened
  profiles: [ha]
  image: postgres:15-bookworm

services:
  tls-init:
    <<: *supervisor
    command: [tls, init, --name, supervisor, --ttl, 1h, --token-file, /join/token]
    restart: "no"
    ports: []
    healthcheck: {disable: true}
    volumes: ["supervisor:/data", "join:/join"]

  supervisor:
    <<: *supervisor
    depends_on: *after-init
    command: [serve, supervisor, --listen, "0.0.0.0:7400", --http-listen, "0.0.0.0:7480", --public-metrics, --data-dir, /data]
    volumes: ["supervisor:/data"]

  # Replaces the service above. Anyone who can use the engine's socket is root on this machine.
  supervisor-with-docker:
    <<: *supervisor
    profiles: [docker-launcher]
    command: [serve, supervisor, --config, /etc/wardkeep.toml,
      --listen, "0.0.0.0:7400", --http-listen, "0.0.0.0:7480", --public-metrics, --data-dir, /data]
    group_add: ["${DOCKER_GID:-0}"]
    volumes:
      - supervisor:/data
      - ./testing/interop/docker/launcher.toml:/etc/wardkeep.toml:ro
      - /var/run/docker.sock:/var/run/docker.sock
    networks:
      wardkeep:
        aliases: [supervisor]
    depends_on: [scan, trigram, sqlite]

  scan:
    <<: *node
    command: [--path, scan, --name, "scan-{hostname}", --zone, a, --machine, machine-1,
      --listen, "0.0.0.0:7500"]

  trigram:
    <<: *node
    command: [--path, trigram, --name, "trigram-{hostname}", --zone, b, --machine, machine-2,
      --listen, "0.0.0.0:7500"]

  sqlite:
    <<: *node
    command: [--path, sqlite, --name, "sqlite-{hostname}", --zone, c, --machine, machine-3,
      --listen, "0.0.0.0:7500"]

  # A sidecar for callers in any language. Give your container `network_mode: service:proxy`, and call
  # 127.0.0.1:7600. `--insecure` lets every user there call with the proxy's certificate.
  proxy:
    <<: *supervisor
    command: [proxy, --insecure, --token-file, /join/token]
    ports: []
    stop_grace_period: 35s
    volumes: ["join-as-client:/join:ro"]
    healthcheck: {test: [CMD, /wardkeep, health, --address, "http://127.0.0.1:7600", --timeout, 2s]}
    depends_on:
      proxy-token: {condition: service_completed_successfully}

  proxy-token:
    <<: *supervisor
    command: [tls, token, --role, client, --ttl, 1h, --token-file, /join/token]
    restart: "no"
    ports: []
    healthcheck: {disable: true}
    volumes: ["supervisor:/data", "join-as-client:/join"]
    depends_on: *after-init

  # Makes the database's password and the secret for the authority, once.
  ha-secrets:
    <<: *postgres
    restart: "no"
    entrypoint: [sh, -ec, 'for name in password authority; do
      [ -s /secrets/$$name ] || od -An -N32 -tx1 /dev/urandom | tr -dc 0-9a-f >/secrets/$$name; done']
    volumes: ["ha-secrets:/secrets"]

  postgres:
    <<: *postgres
    user: postgres
    environment: {POSTGRES_USER: wardkeep, POSTGRES_DB: fleet, POSTGRES_PASSWORD_FILE: /secrets/password}
    healthcheck: {test: [CMD, pg_isready, -h, 127.0.0.1, -U, wardkeep, -d, fleet], interval: 1s, retries: 60}
    mem_limit: 512m
    volumes: ["ha-secrets:/secrets:ro", "postgres:/var/lib/postgresql/data"]
    tmpfs: ["/tmp:mode=1777,size=16m", "/var/run/postgresql:mode=1777,size=1m"]
    depends_on:
      ha-secrets: {condition: service_completed_successfully}

  ha-tls-init:
    <<: *ha-supervisor
    command: [tls, init, --name, supervisors, --ttl, 1h, --token-file, /join/token]
    restart: "no"
    healthcheck: {disable: true}
    volumes: ["ha-secrets:/secrets:ro", "ha-join:/join"]
    depends_on:
      postgres: {condition: service_healthy}

  supervisors:
    <<: *ha-supervisor
    command: [serve, supervisor, --listen, "0.0.0.0:7400", --http-listen, "0.0.0.0:7480", --public-metrics]
    deploy: {replicas: 3}
    volumes: ["ha-secrets:/secrets:ro"]
    depends_on:
      ha-tls-init: {condition: service_completed_successfully}

  ha-scan:
    <<: *ha-node
    command: [--path, scan, --name, "scan-{hostname}", --zone, a, --machine, machine-1, --listen, "0.0.0.0:7500"]

  ha-trigram:
    <<: *ha-node
    command: [--path, trigram, --name, "trigram-{hostname}", --zone, b, --machine, machine-2, --listen, "0.0.0.0:7500"]

  ha-sqlite:
    <<: *ha-node
    command: [--path, sqlite, --name, "sqlite-{hostname}", --zone, c, --machine, machine-3, --listen, "0.0.0.0:7500"]

  collector:
    <<: *obs
    image: otel/opentelemetry-collector-contrib:0.139.0
    command: [--config, /etc/otelcol/config.yaml]
    mem_limit: 256m
    volumes: ["./deploy/obs/collector.yaml:/etc/otelcol/config.yaml:ro"]

  jaeger:
    <<: *obs
    image: jaegertracing/jaeger:2.11.0
    mem_limit: 512m
    ports: ["127.0.0.1:16686:16686"]
    tmpfs: ["/tmp:mode=1777,size=64m"]

  prometheus:
    <<: *obs
    image: prom/prometheus:v3.7.3
    command: [--config.file=/etc/prometheus/prometheus.yaml, --storage.tsdb.path=/prometheus,
      --storage.tsdb.retention.time=7d, --enable-feature=exemplar-storage]
    mem_limit: 512m
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./deploy/obs/prometheus.yaml:/etc/prometheus/prometheus.yaml:ro
      - ./deploy/obs/alerts.yaml:/etc/prometheus/alerts.yaml:ro
      - prometheus:/prometheus

  # Needs no login. Visitors can see everything and change nothing.
  grafana:
    <<: *obs
    image: grafana/grafana:12.2.1
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_ANONYMOUS_ORG_ROLE: Viewer
      GF_AUTH_DISABLE_LOGIN_FORM: "true"
      GF_SECURITY_DISABLE_INITIAL_ADMIN_CREATION: "true"
      GF_ANALYTICS_REPORTING_ENABLED: "false"
      GF_ANALYTICS_CHECK_FOR_UPDATES: "false"
      GF_ANALYTICS_CHECK_FOR_PLUGIN_UPDATES: "false"
      GF_PLUGINS_PREINSTALL_DISABLED: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/dashboards/wardkeep.json
    mem_limit: 512m
    ports: ["127.0.0.1:3000:3000"]
    volumes:
      - ./deploy/obs/grafana/provisioning:/etc/grafana/provisioning:ro
      - ./deploy/obs/grafana/dashboards:/etc/grafana/dashboards:ro
    tmpfs: ["/tmp:mode=1777,size=64m", "/var/lib/grafana:mode=1777,size=256m"]

networks:
  wardkeep:

volumes:
  ha-join:
  ha-secrets:
  join:
  join-as-client:
  postgres:
  prometheus:
  supervisor:
