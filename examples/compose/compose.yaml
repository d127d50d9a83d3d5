# A web server with two replicas, a database and a cache. Run `cluster compose up` in this directory.
name: shop

services:
  web:
    image: nginx:1.27
    volumes:
      - ./nginx.conf:/etc/nginx/nginx.conf:ro
      - ./site:/srv/site:ro
    healthcheck:
      test: ["CMD", "nginx", "-t"]
      interval: 5s
    depends_on:
      migrate:
        condition: service_completed_successfully
      cache:
        condition: service_started
    restart: unless-stopped
    deploy:
      replicas: 2
    x-cluster: { host: shop.ingress.cluster.internal }

  migrate:
    image: postgres:17
    command: ["psql", "-h", "db", "-U", "postgres", "-c", "CREATE TABLE IF NOT EXISTS orders (item text)"]
    environment:
      PGPASSWORD: ${DB_PASSWORD:-change-me}
    depends_on:
      db:
        condition: service_healthy

  db:
    image: postgres:17
    environment:
      POSTGRES_PASSWORD: ${DB_PASSWORD:-change-me}
    volumes:
      - data:/var/lib/postgresql/data
    healthcheck:
      test: ["CMD", "pg_isready", "-h", "127.0.0.1", "-U", "postgres"]
      interval: 5s
      start_period: 1m
    restart: unless-stopped

  cache:
    image: redis:7
    restart: unless-stopped

volumes:
  data:
