# A trial cluster: three nodes behind HAProxy, with Prometheus and Grafana. See docs/containers.md.
# All nodes share one machine and its disk, so they do not protect against the loss of either.

name: objstore-cluster

x-restricted: &restricted
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: [no-new-privileges]
  restart: unless-stopped

x-environment: &environment
  OBJSTORE_JOIN: node1,node2,node3
  OBJSTORE_CLUSTER_SECRET_FILE: /etc/objstore/cluster.key
  # Longer than HAProxy takes to notice that a node is stopping.
  OBJSTORE_DRAIN_DELAY_S: 5
  # These come from .env or the shell. Without keys, the cluster generates them: see /data/root-keys.toml.
  OBJSTORE_ROOT_ACCESS_KEY:
  OBJSTORE_ROOT_SECRET_KEY:
  OBJSTORE_BUCKETS:

x-node: &node
  <<: *restricted
  image: ${OBJSTORE_IMAGE:-objstore}
  command: [serve, /data]
  user: "10001:0"
  healthcheck:
    test: [CMD, objstore-healthcheck]
    interval: 5s
    timeout: 10s
    start_period: 5m
  stop_grace_period: 45s
  depends_on:
    secret: {condition: service_completed_successfully}

services:
  # Generates the cluster secret at the first start.
  secret:
    <<: *restricted
    image: ${OBJSTORE_IMAGE:-objstore}
    # The nodes use the image that this service builds.
    build:
      context: ../../..
      dockerfile: deploy/image/Containerfile
    command:
      - sh
      - -ec
      - |
        cd /data
        test -s cluster.key && exit
        umask 077
        objstore-node cluster secret > new
        sync new
        mv new cluster.key
        sync .
    user: "10001:0"
    volumes: [secret:/data]
    healthcheck: {disable: true}
    restart: "no"

  node1:
    <<: *node
    environment:
      <<: *environment
      OBJSTORE_PEER_ADDRESS: node1:9002
    hostname: node1
    volumes: [node1:/data, secret:/etc/objstore:ro]

  node2:
    <<: *node
    environment:
      <<: *environment
      OBJSTORE_PEER_ADDRESS: node2:9002
    hostname: node2
    volumes: [node2:/data, secret:/etc/objstore:ro]

  node3:
    <<: *node
    environment:
      <<: *environment
      OBJSTORE_PEER_ADDRESS: node3:9002
    hostname: node3
    volumes: [node3:/data, secret:/etc/objstore:ro]

  balancer:
    <<: *restricted
    image: docker.io/library/haproxy:3.2
    command: [haproxy, -f, /etc/haproxy/haproxy.cfg]
    ports:
      - ${OBJSTORE_BIND:-127.0.0.1}:9000:9000
      - 127.0.0.1:9001:9001
    volumes:
      - ./haproxy.cfg:/etc/haproxy/haproxy.cfg:ro

  prometheus:
    <<: *restricted
    image: docker.io/prom/prometheus:v3.5.0
    command: [--config.file=/etc/prometheus/prometheus.yml, --storage.tsdb.path=/prometheus]
    ports: [127.0.0.1:9090:9090]
    volumes:
      - ./prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ../../monitoring/alerts.yml:/etc/prometheus/alerts.yml:ro
      - prometheus:/prometheus

  grafana:
    image: docker.io/grafana/grafana:12.1.0
    environment:
      GF_SECURITY_ADMIN_PASSWORD: ${GRAFANA_PASSWORD:?write GRAFANA_PASSWORD=... into the file .env beside compose.yaml}
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/dashboards/objstore.json
    ports: [127.0.0.1:3000:3000]
    volumes:
      - ./grafana/datasource.yml:/etc/grafana/provisioning/datasources/prometheus.yml:ro
      - ./grafana/dashboards.yml:/etc/grafana/provisioning/dashboards/objstore.yml:ro
      - ../../monitoring/dashboard.json:/etc/grafana/dashboards/objstore.json:ro
      - grafana:/var/lib/grafana
    restart: unless-stopped

volumes:
  secret:
  node1:
  node2:
  node3:
  prometheus:
  grafana:
