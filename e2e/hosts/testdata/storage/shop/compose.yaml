services:
  db:
    image: postgres:17
    environment: { POSTGRES_PASSWORD: hunter2 }
    volumes: ["data:/var/lib/postgresql/data"]
    healthcheck: { test: [CMD, pg_isready, -h, 127.0.0.1, -U, postgres], interval: 2s, start_period: 5m }
    restart: always
volumes:
  data:
