# A supervisor and three nodes with mutual TLS. docs/guides/compose.md has a tour, the profiles, and a smaller start for your own project.
#
#     docker compose up --build -d              (Compose 1 works, too)
#     docker compose exec supervisor /wardkeep status
#     docker compose down -v

services:
  # Only these two build, and all others depend on them. Services that build the same tag at once get in each other's way.
  build-wardkeep: &build
    <<: &hardened
      {read_only: true, cap_drop: [ALL], security_opt: ["no-new-privileges:true"], pids_limit: 256, networks: [wardkeep]}
    image: wardkeep
    build: {context: ., target: wardkeep}
    entrypoint: [/wardkeep, --version]
    healthcheck: {disable: true}

  build-code-search:
    <<: *build
    image: wardkeep-code-search
    build: {context: ., target: code-search}

  # Creates the certificate authority once, and at each `up` a token with which nodes can join for an hour.
  tls-init: &one-shot
    <<: *hardened
    image: wardkeep
    pull_policy: never
    depends_on: {build-wardkeep: &done {condition: service_completed_successfully}}
    command: [tls, init, --name, supervisor, --ttl, 1h, --token-file, /join/token]
    healthcheck: {disable: true}
    volumes: ["supervisor:/data", "join:/join"]
    tmpfs: ["/tmp:mode=1777,size=16m"]

  supervisor: &supervisor
    <<: *hardened
    image: wardkeep
    pull_policy: never
    command: [serve, supervisor, --listen, "0.0.0.0:7400", --http-listen, "0.0.0.0:7480", --public-metrics, --data-dir, /data]
    ports: ["127.0.0.1:7400:7400", "127.0.0.1:7480:7480"]
    volumes: ["supervisor:/data"]
    depends_on: &after-init {tls-init: *done}
    restart: unless-stopped
    environment: &telemetry {OTEL_EXPORTER_OTLP_ENDPOINT: "${OTEL_EXPORTER_OTLP_ENDPOINT:-}", OTEL_LOGS_EXPORTER: none}
    tmpfs: ["/tmp:mode=1777,size=16m"]
    mem_limit: 256m
    stop_grace_period: 20s

  # A node. For your own, copy this and give it your image, build and command. `--scale scan=2` runs more of them.
  scan: &node
    <<: *hardened
    image: wardkeep-code-search
    pull_policy: never
    command: [--path, scan, --name, "scan-{hostname}", --zone, a, --machine, machine-1, --listen, "0.0.0.0:7500"]
    environment: &of-node
      <<: *telemetry
      WARDKEEP_SUPERVISOR: https://supervisor:7400
      WARDKEEP_TOKEN_FILE: /join/token
      # For what it needs to start without the supervisor.
      XDG_STATE_HOME: /data/state
    volumes: ["join:/join:ro"]
    depends_on: {build-code-search: *done, tls-init: *done}
    restart: unless-stopped
    tmpfs: ["/tmp:mode=1777,size=64m"]
    mem_limit: 1g
    stop_grace_period: 20s

  trigram:
    <<: *node
    command: [--path, trigram, --name, "trigram-{hostname}", --zone, b, --machine, machine-2, --listen, "0.0.0.0:7500"]

  sqlite:
    <<: *node
    command: [--path, sqlite, --name, "sqlite-{hostname}", --zone, c, --machine, machine-3, --listen, "0.0.0.0:7500"]

  # A sidecar for callers in any language. Give your container `network_mode: service:proxy`, and call
  # 127.0.0.1:7600. `--insecure` lets every user there call with the proxy's certificate.
  proxy:
    <<: *supervisor
    command: [proxy, --insecure, --token-file, /join/token]
    environment: {<<: *telemetry, XDG_STATE_HOME: /data/state}
    ports: []
    stop_grace_period: 35s
    volumes: ["join-as-client:/join:ro"]
    healthcheck: {test: [CMD, /wardkeep, health, --address, "http://127.0.0.1:7600", --timeout, 2s]}
    depends_on:
      proxy-token: *done

  proxy-token:
    <<: *one-shot
    command: [tls, token, --role, client, --ttl, 1h, --token-file, /join/token]
    volumes: ["supervisor:/data", "join-as-client:/join"]
    depends_on: *after-init

  # The profile "docker-launcher" replaces `supervisor` with one that restarts the containers of nodes that do not answer.
  # Anyone who can use the engine's socket is root on this machine.
  #
  #     export DOCKER_GID=$(stat -c %g /var/run/docker.sock)
  #     docker compose --profile docker-launcher up --build -d supervisor-with-docker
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

  # The profile "ha" has three supervisors that share a PostgreSQL database, and nodes of its own (docs/guides/high-availability.md).
  #
  #     docker compose --profile ha up --build -d ha-scan ha-trigram ha-sqlite
  #     docker compose exec supervisors /wardkeep status
  #
  # This makes the database's password and the secret for the authority, once.
  ha-secrets:
    <<: &postgres {<<: *hardened, profiles: [ha], image: "postgres:15-bookworm"}
    entrypoint: [sh, -ec, 'for name in password authority; do
      [ -s /secrets/$$name ] || od -An -N32 -tx1 /dev/urandom | tr -dc 0-9a-f >/secrets/$$name; done']
    volumes: ["ha-secrets:/secrets"]

  postgres:
    <<: *postgres
    user: postgres
    restart: unless-stopped
    stop_grace_period: 20s
    environment: {POSTGRES_USER: wardkeep, POSTGRES_DB: fleet, POSTGRES_PASSWORD_FILE: /secrets/password}
    healthcheck: {test: [CMD, pg_isready, -h, 127.0.0.1, -U, wardkeep, -d, fleet], interval: 1s, retries: 60}
    mem_limit: 512m
    volumes: ["ha-secrets:/secrets:ro", "postgres:/var/lib/postgresql/data"]
    tmpfs: ["/tmp:mode=1777,size=16m", "/var/run/postgresql:mode=1777,size=1m"]
    depends_on:
      ha-secrets: *done

  ha-tls-init:
    <<: *one-shot
    profiles: [ha]
    command: [tls, init, --name, supervisors, --ttl, 1h, --token-file, /join/token]
    environment: &store
      <<: *telemetry
      WARDKEEP_STORE: postgres://wardkeep@postgres/fleet
      WARDKEEP_STORE_PASSWORD_FILE: /secrets/password
      WARDKEEP_STORE_SECRET_FILE: /secrets/authority
    volumes: ["ha-secrets:/secrets:ro", "ha-join:/join"]
    depends_on:
      build-wardkeep: *done
      postgres: {condition: service_healthy}

  # This name has a record for each of the three.
  supervisors:
    <<: *supervisor
    profiles: [ha]
    ports: []
    environment: *store
    command: [serve, supervisor, --listen, "0.0.0.0:7400", --http-listen, "0.0.0.0:7480", --public-metrics]
    deploy: {replicas: 3}
    volumes: ["ha-secrets:/secrets:ro"]
    depends_on:
      ha-tls-init: *done

  ha-scan: &ha-node
    <<: *node
    profiles: [ha]
    environment:
      <<: *of-node
      WARDKEEP_SUPERVISOR: https://supervisors:7400
    volumes: ["ha-join:/join:ro"]
    depends_on:
      build-code-search: *done
      supervisors: {condition: service_started}
    command: [--path, scan, --name, "scan-{hostname}", --zone, a, --machine, machine-1, --listen, "0.0.0.0:7500"]

  ha-trigram:
    <<: *ha-node
    command: [--path, trigram, --name, "trigram-{hostname}", --zone, b, --machine, machine-2, --listen, "0.0.0.0:7500"]

  ha-sqlite:
    <<: *ha-node
    command: [--path, sqlite, --name, "sqlite-{hostname}", --zone, c, --machine, machine-3, --listen, "0.0.0.0:7500"]

  # The profile "obs" has Grafana at http://localhost:3000, Jaeger at port 16686 and Prometheus at port 9090. Its file sets
  # the collector, without which no traces are exported. There is no store for logs: use `docker compose logs`.
  #
  #     docker compose --env-file deploy/obs/obs.env --profile obs up --build -d
  collector:
    <<: &obs {<<: *hardened, profiles: [obs], restart: unless-stopped, stop_grace_period: 20s}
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
