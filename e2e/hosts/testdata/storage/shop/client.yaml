# The client prints a line for each acknowledged commit: the row, the time, and the server's start time.
services:
  client:
    image: postgres:17
    environment:
      PGPASSWORD: hunter2
      SERVER: host=db user=postgres connect_timeout=2 tcp_user_timeout=3000 keepalives_idle=1 keepalives_interval=1
      QUERY: >-
        INSERT INTO orders DEFAULT VALUES
        RETURNING id, extract(epoch FROM now()), extract(epoch FROM pg_postmaster_start_time()) \watch 0.1
    command: [sh, -c, 'while :; do echo "$$QUERY" | psql -qtA "$$SERVER" 2>/dev/null; sleep 0.5; done']
    init: true
    restart: always
    x-cluster: { node: "${CLIENT_NODE}" }
