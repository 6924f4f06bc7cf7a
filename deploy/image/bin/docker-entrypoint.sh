#!/bin/sh
# The image's entry point. The arguments are an objstore-node command, a MinIO command line, or another program.
set -eu

# CI services can often set variables, but no command.
case "$*:${OBJSTORE_THROWAWAY-}" in
    server:[1TtYy]* | server:[Oo][Nn]) set -- serve ;;
    --throwaway*) set -- serve "$@" ;;
esac
case "${1:-server}" in
    server | -*) exec minio "${@:-server}" ;;
esac
if command -v "$1" > /dev/null && [ ! -d "$1" ]; then
    exec "$@"
fi
exec objstore-node "$@"
