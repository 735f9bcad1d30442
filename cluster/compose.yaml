# Three nodes that form a cluster unattended; see docs/operations/containers.md.
#
#   export FAASM_TOKEN=faasm_$(openssl rand -hex 32)    # the admin token; keep it
#   docker compose -f cluster/compose.yaml up --detach --wait
name: faasm

x-node: &node
  image: ${FAASM_IMAGE:-faasm:0.5.0}
  environment:
    FAASM_TOKEN: ${FAASM_TOKEN:?set FAASM_TOKEN to the admin token}
  restart: unless-stopped
  # A node needs up to 22 s to complete its calls and hand over its shards.
  stop_grace_period: 45s
  # A node runs functions on one thread per whole core, and derives its budgets from the memory limit.
  cpus: ${FAASM_NODE_CPUS:-2}
  mem_limit: ${FAASM_NODE_MEMORY:-2g}
  # Includes the memory, so there is no swap.
  memswap_limit: ${FAASM_NODE_MEMORY:-2g}
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  healthcheck:
    test: [CMD, /usr/bin/faasm, cluster, status]
    interval: 5s
    timeout: 10s
    retries: 3
    start_period: 2m

services:
  node1:
    <<: *node
    command: [node, --data-dir=/data/node, "--initial-nodes=node1,node2,node3", --advertise=node1]
    ports: ["127.0.0.1:7001:7001"]
    volumes: ["node1:/data", /tmp]
  node2:
    <<: *node
    command: [node, --data-dir=/data/node, "--initial-nodes=node1,node2,node3", --advertise=node2]
    ports: ["127.0.0.1:7002:7001"]
    volumes: ["node2:/data", /tmp]
  node3:
    <<: *node
    command: [node, --data-dir=/data/node, "--initial-nodes=node1,node2,node3", --advertise=node3]
    ports: ["127.0.0.1:7003:7001"]
    volumes: ["node3:/data", /tmp]

volumes:
  node1:
  node2:
  node3:
