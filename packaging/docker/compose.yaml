# Runs three nodes on one machine: docker compose -f packaging/docker/compose.yaml up
# This prints the link to the dashboard of n1, with its token; n2 and n3 use ports 8082 and 8083:
# docker compose -f packaging/docker/compose.yaml exec n1 /stegcluster status
# To kill a node:
# docker compose -f packaging/docker/compose.yaml kill n1
# Version 1 of Compose rejects the next line. Delete it, and pass `--project-name stegcluster`.
name: stegcluster

x-node: &node
  image: stegcluster
  build:
    context: ../..
    dockerfile: packaging/docker/Dockerfile
    args:
      # On arm64, set the variable ARCH to aarch64.
      ARCH: ${ARCH:-x86_64}
  restart: unless-stopped
  # Gives the node time to transfer leadership and to finish in-flight requests.
  stop_grace_period: 30s
  healthcheck:
    test: [CMD, /stegcluster, healthcheck, --solo]
    interval: 5s
    timeout: 5s
    start_period: 30s
  environment: &environment
    STEGCLUSTER_PEERS: n1=n1:8081,n2=n2:8082,n3=n3:8083

services:
  n1:
    <<: *node
    command: [serve, --id, n1, --listen, "0.0.0.0:8081", --data-dir, /data/n1]
    ports: ["127.0.0.1:8081:8081"]
    volumes: ["n1:/data"]
  n2:
    <<: *node
    command: [serve, --id, n2, --listen, "0.0.0.0:8082", --data-dir, /data/n2]
    ports: ["127.0.0.1:8082:8082"]
    volumes: ["n2:/data"]
  n3:
    <<: *node
    command: [serve, --id, n3, --listen, "0.0.0.0:8083", --data-dir, /data/n3]
    ports: ["127.0.0.1:8083:8083"]
    volumes: ["n3:/data"]

volumes:
  n1:
  n2:
  n3:
