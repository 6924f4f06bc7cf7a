# Adds a setup file to compose.yaml. See docs/containers.md.

services:
  objstore:
    environment:
      OBJSTORE_SETUP_FILE: /etc/objstore/setup/setup.toml
      # The secrets that the file names.
      APP_SECRET_KEY: ${APP_SECRET_KEY:?write APP_SECRET_KEY=... into the file .env beside compose.yaml}
      ANALYST_SECRET_KEY: ${ANALYST_SECRET_KEY:?write ANALYST_SECRET_KEY=... into the file .env beside compose.yaml}
    volumes:
      # The directory, because a mounted file keeps its old content when an editor replaces it.
      - ../../setup:/etc/objstore/setup:ro
