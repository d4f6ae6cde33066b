# Three nodes with TLS on one machine: docker compose -f deploy/compose.yaml up --build --wait node1 node2 node3
name: quorate

x-environment: &environment
  QUORATE_JOIN: node1,node2,node3
  QUORATE_CA_DIR: /var/lib/quorate-secrets
  QUORATE_ADMIN_PASSWORD_FILE: /var/lib/quorate-secrets/admin-password

x-node: &node
  image: quorate:0.7.0
  # The setup service builds it.
  pull_policy: never
  depends_on:
    setup:
      condition: service_completed_successfully
  restart: unless-stopped
  stop_grace_period: 120s
  read_only: true
  cap_drop: [ALL]
  ulimits:
    nofile: 65536

services:
  # Creates the CA and the password of role admin, once.
  setup:
    image: quorate:0.7.0
    build:
      context: ..
      dockerfile: deploy/Dockerfile
    entrypoint: [sh, -ec]
    command:
      - |
        cd /var/lib/quorate-secrets
        umask 077
        [ -s ca.crt ] || quorate cert create-ca --certs-dir .
        [ -s admin-password ] || head -c 18 /dev/urandom | base64 | tr +/ xy >admin-password
    healthcheck:
      disable: true
    volumes: ["secrets:/var/lib/quorate-secrets"]

  node1:
    <<: *node
    environment:
      <<: *environment
      QUORATE_ADVERTISE_HOST: node1
      QUORATE_LOCALITY: region=local,zone=a
      QUORATE_INIT: "true"
    ports: ["127.0.0.1:5432:5432", "127.0.0.1:8432:8432"]
    volumes: ["data1:/var/lib/quorate", "secrets:/var/lib/quorate-secrets:ro"]

  node2:
    <<: *node
    environment:
      <<: *environment
      QUORATE_ADVERTISE_HOST: node2
      QUORATE_LOCALITY: region=local,zone=b
    ports: ["127.0.0.1:5433:5432", "127.0.0.1:8433:8432"]
    volumes: ["data2:/var/lib/quorate", "secrets:/var/lib/quorate-secrets:ro"]

  node3:
    <<: *node
    environment:
      <<: *environment
      QUORATE_ADVERTISE_HOST: node3
      QUORATE_LOCALITY: region=local,zone=c
    ports: ["127.0.0.1:5434:5432", "127.0.0.1:8434:8432"]
    volumes: ["data3:/var/lib/quorate", "secrets:/var/lib/quorate-secrets:ro"]

volumes:
  secrets:
  data1:
  data2:
  data3:
