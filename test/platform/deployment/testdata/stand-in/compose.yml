# Replaces the servers' images in docker-compose.yml. Their commands, settings, volumes and health checks still apply.
services:
  postgres:
    image: stand-in
    entrypoint: [/stand-in/postgres]
    environment:
      PATH: ${STAND_IN_POSTGRES}:/usr/bin
    volumes: &programs
      - /usr:/usr:ro
      - ${STAND_IN_CACHE}:${STAND_IN_CACHE}:ro
  kafka:
    image: stand-in
    entrypoint: [/stand-in/kafka]
    environment:
      STAND_IN_JAVA: ${STAND_IN_JAVA}
      STAND_IN_KAFKA: ${STAND_IN_KAFKA}
    volumes: *programs
