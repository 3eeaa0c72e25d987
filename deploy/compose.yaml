# Three members on one machine, without TLS or users. Load the image first (docs/operations/install.md), then:
#   docker compose -f deploy/compose.yaml up --wait
#   docker compose -f deploy/compose.yaml exec n1 rallypoint status
# This machine reaches them at 127.0.0.1:2379, 2381 and 2383, and other services at n1:2379, n2:2379 and n3:2379.
# `down` keeps the data, and `down --volumes` deletes it.
name: rallypoint

x-member: &member
  image: ${RALLYPOINT_IMAGE:-localhost/rallypoint:0.5.0}
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  ulimits:
    nofile: 65536
  healthcheck:
    test: [CMD, /rallypoint, endpoint, health]
    interval: 5s
    timeout: 10s
    retries: 3
    start_period: 60s

x-options: &options
  RALLYPOINT_DATA_DIR: /var/lib/rallypoint
  RALLYPOINT_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
  RALLYPOINT_LISTEN_PEER_URLS: http://0.0.0.0:2380
  RALLYPOINT_INITIAL_CLUSTER: n1=http://n1:2380,n2=http://n2:2380,n3=http://n3:2380
  RALLYPOINT_AUTO_COMPACTION_RETENTION: 1h
  ALLOW_NONE_AUTHENTICATION: "yes"  # Every user of this machine and every service of this project may change all data.

services:
  n1:
    <<: *member
    command: [--name=n1, "--advertise-client-urls=http://n1:2379"]
    environment: *options
    ports: ["127.0.0.1:2379:2379"]
    volumes: ["n1:/var/lib/rallypoint"]
  n2:
    <<: *member
    command: [--name=n2, "--advertise-client-urls=http://n2:2379"]
    environment: *options
    ports: ["127.0.0.1:2381:2379"]
    volumes: ["n2:/var/lib/rallypoint"]
  n3:
    <<: *member
    command: [--name=n3, "--advertise-client-urls=http://n3:2379"]
    environment: *options
    ports: ["127.0.0.1:2383:2379"]
    volumes: ["n3:/var/lib/rallypoint"]

volumes:
  n1:
  n2:
  n3:
