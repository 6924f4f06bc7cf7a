#!/bin/sh
# The `minio` command of the image: runs `objstore-node server` with a MinIO command line.
# It is also installed as `silo`, the name of a MinIO fork.
set -eu

# The image sets these for `serve`. Here they would override MINIO_ADDRESS and MINIO_BROWSER.
[ "${OBJSTORE_ADDRESS-}" != :9000 ] || unset OBJSTORE_ADDRESS
[ "${OBJSTORE_CONSOLE_ADDRESS-}" != :9001 ] || unset OBJSTORE_CONSOLE_ADDRESS

# MinIO also accepts options before the command, as in `minio -S /certs server /data`.
case "${1-}" in -*)
    command=
    for argument; do
        shift
        if [ -z "$command" ] && [ "$argument" = server ]; then
            command=server
        else
            set -- "$@" "$argument"
        fi
    done
    set -- $command "$@"
esac

# The default command names no directory. Setups for Bitnami's image mount their volume below /bitnami.
if [ "$*" = server ] && [ -z "${MINIO_VOLUMES-}${OBJSTORE_DIRS-}${OBJSTORE_CONFIG-}" ]; then
    if [ -d /bitnami ]; then
        set -- server /bitnami/minio/data
    else
        set -- server /data
    fi
fi
exec objstore-node "$@"
