# Three nodes on this machine. From the root of the repository:
#
#   docker build -t dayfly -f scripts/deploy/Dockerfile .
#   docker compose -f scripts/deploy/compose.yaml up --detach --wait
#
# docs/deploy/containers.md says more, also about nodes on several machines.
name: dayfly

# The nodes find each other by name, because Docker's networks do not pass on multicast. Only these three nodes are in
# the network, so they need no cluster key.
x-settings: &settings
  DAYFLY_MULTICAST: "off"
  DAYFLY_JOIN: one:7946, two:7946, three:7946
  DAYFLY_HTTP_HOST: one, two, three
  DAYFLY_OPEN: "true"
  # Each node keeps every file, and all three volumes are on one disk.
  DAYFLY_FILES_MAX: 4GiB

x-node: &node
  image: dayfly
  pull_policy: never
  # `up --wait` returns when the nodes have all records.
  healthcheck:
    test: [CMD, dayfly, health, --ready]
    start_period: 1m
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

# These are three services and not three replicas of one. So each node has a volume of its own, and you can upgrade
# one node at a time.
services:
  one:
    <<: *node
    environment: {<<: *settings, DAYFLY_NAME: one, DAYFLY_PUBLIC_URL: "http://127.0.0.1:8080"}
    ports: ["127.0.0.1:8080:8080"]
    volumes: ["one:/data"]
  two:
    <<: *node
    environment: {<<: *settings, DAYFLY_NAME: two, DAYFLY_PUBLIC_URL: "http://127.0.0.1:8081"}
    ports: ["127.0.0.1:8081:8080"]
    volumes: ["two:/data"]
  three:
    <<: *node
    environment: {<<: *settings, DAYFLY_NAME: three, DAYFLY_PUBLIC_URL: "http://127.0.0.1:8082"}
    ports: ["127.0.0.1:8082:8080"]
    volumes: ["three:/data"]

volumes:
  one:
  two:
  three:
