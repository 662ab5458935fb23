# A cluster and a site that uses it: docker compose -f deploy/compose.yaml up --wait
# A million saved searches need 5 GiB of memory and 10 GiB of disk: see docs/operations/sizing.md.
name: alerts

services:
  alerts:
    container_name: alerts
    image: pubsub-cluster
    build: { context: .., dockerfile: deploy/Dockerfile }
    pull_policy: never # the image is in no registry
    command:
      - pubsub-cluster
      - start
      - --http=0.0.0.0:8080
      - --listen=tcp://0.0.0.0:7700
      - --site-credentials=/keys/site.json
      - --log-format=json
      - --overrides=/etc/pubsub-cluster/cluster.toml
    volumes:
      - data:/volume
      - keys:/keys
      # - ./cluster.toml:/etc/pubsub-cluster/cluster.toml:ro # your settings
    ports: ["127.0.0.1:8080:8080", "127.0.0.1:7700:7700"]
    # It has no --check, because the site must also start while the cluster is degraded, as in a recovery.
    healthcheck: { test: [CMD, pubsub-cluster, status], start_period: 120s, start_interval: 2s }
    restart: unless-stopped
    stop_grace_period: 60s
    shm_size: 1g
    read_only: true
    tmpfs: [/tmp]

  site:
    # The job board. Put your own site in its place,
    build: { context: ../examples/job_board, additional_contexts: { checkout: .. } }
    ports: ["127.0.0.1:8000:8000"]
    volumes:
      - site:/data
      # and keep the lines from here on.
      - keys:/keys:ro
    group_add: ["10001"] # the cluster's group, which may read the key
    environment:
      PUBSUB_CLUSTER_ENDPOINT: tcp://alerts:7700
      PUBSUB_CLUSTER_CREDENTIALS: /keys/site.json
    depends_on:
      alerts: { condition: service_healthy }
    restart: unless-stopped

volumes:
  data: { name: alerts }
  keys:
  site:
