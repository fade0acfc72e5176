# One node of a closed cluster. docs/deploy/containers.md says how to set it up.
name: dayfly-node

services:
  dayfly:
    image: dayfly
    pull_policy: never
    container_name: dayfly
    # `init` or `join` writes this file, which closes the node. Without it, the node does not start.
    command: [up, --config, /data/dayfly/dayfly.toml]
    environment:
      DAYFLY_NAME: nas            # alerts use this name
      DAYFLY_HTTP_HOST: nas.lan   # the names that clients use, with commas between them
      TZ: Europe/Berlin           # for `dayfly expect --cron` in the container
      XDG_CONFIG_HOME: /data      # keeps the settings and keys in the volume
    network_mode: host
    volumes: ["dayfly:/data"]
    healthcheck:
      test: [CMD, dayfly, health, --ready]
      start_period: 1m
    restart: unless-stopped
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]

volumes:
  dayfly:
    name: dayfly
