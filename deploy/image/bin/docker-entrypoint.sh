#!/bin/sh
# The image's entry point. The arguments are an objstore-node command, a MinIO command line, or another program.
set -eu

# Templates for NAS systems set these. Switching the user here would lock the server out of what it has stored as root,
# and `docker exec` would still run as root.
user=$(id -u):$(id -g)
wanted=${PUID:-${user%:*}}:${PGID:-${user#*:}}
if [ "$wanted" != "$user" ]; then
    echo "Note: PUID and PGID have no effect, so this container runs as $user. To run it as $wanted, use" \
        "\`docker run --user $wanted\`, or \`user: \"$wanted\"\` in Compose. Give existing data to that user with \`chown -R\`." >&2
fi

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
