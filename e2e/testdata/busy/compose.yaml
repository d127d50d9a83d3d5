x-writer: &writer
  image: busy:1
  init: true
  environment: { SLOWDOWN: "${SLOWDOWN:-1}" }
  network_mode: none
  volumes: ["data:/data"]
services:
  postgres:
    <<: *writer
    command: [workload, postgres]
    healthcheck: { test: [CMD, workload, counts], interval: 1h, start_interval: 2s, start_period: 5m, timeout: 1m }
  sqlite: { <<: *writer, command: [workload, sqlite] }
  mmap: { <<: *writer, command: [workload, mmap] }
  verify: { <<: *writer, command: [workload, verify], profiles: [verify] }
volumes:
  data: { external: true, name: "${VOLUME}" }
