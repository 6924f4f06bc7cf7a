# One objstore node. See docs/containers.md.

name: objstore

services:
  objstore:
    image: ${OBJSTORE_IMAGE:-objstore}
    build:
      context: ../../..
      dockerfile: deploy/image/Containerfile
    command: [serve, /data]
    environment:
      # These come from .env or the shell. Without keys, the server generates them: see /data/root-keys.toml.
      OBJSTORE_ROOT_ACCESS_KEY:
      OBJSTORE_ROOT_SECRET_KEY:
      OBJSTORE_BUCKETS:
      # If /data is on a hard disk, an SSD can hold the catalog. It needs the second volume below. See docs/catalog-drives.md.
      # OBJSTORE_CATALOG_DIRS: /catalog
    ports:
      - ${OBJSTORE_BIND:-127.0.0.1}:9000:9000
      - 127.0.0.1:9001:9001
    volumes:
      - data:/data
      # - /mnt/ssd/objstore:/catalog
    healthcheck:
      test: [CMD, objstore-healthcheck]
      interval: 5s
      timeout: 10s
      start_period: 5m
    user: "10001:0"
    read_only: true
    tmpfs: [/tmp]
    cap_drop: [ALL]
    security_opt: [no-new-privileges]
    # Requests in flight get 30 seconds to finish.
    stop_grace_period: 45s
    restart: unless-stopped

volumes:
  data:
