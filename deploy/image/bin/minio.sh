#!/bin/sh
# The `minio` command of the image: `objstore-node minio` with the image's defaults.
# It is also installed as `silo`, the name of a MinIO fork.
set -eu

# The image sets these for `serve`. Here they would override MINIO_ADDRESS and MINIO_BROWSER.
[ "${OBJSTORE_ADDRESS-}" != :9000 ] || unset OBJSTORE_ADDRESS
[ "${OBJSTORE_CONSOLE_ADDRESS-}" != :9001 ] || unset OBJSTORE_CONSOLE_ADDRESS

# The default command names no directory. Setups for Bitnami's image mount theirs below /bitnami or set MINIO_DATA_DIR.
configured=${MINIO_VOLUMES-}${MINIO_CONFIG_ENV_FILE-}${OBJSTORE_DIRS-}${OBJSTORE_JOIN-}${OBJSTORE_CONFIG-}
if [ "$*" = server ] && [ -z "$configured" ]; then
    directory=/data
    [ ! -d /bitnami ] || directory=/bitnami/minio/data
    set -- server "${MINIO_DATA_DIR:-$directory}"
    unset MINIO_DATA_DIR
fi
exec objstore-node minio "$@"
