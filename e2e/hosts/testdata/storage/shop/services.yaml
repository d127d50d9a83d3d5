# A stateless service behind the ingress, and a service with a local volume.
services:
  web:
    image: shell:1
    command: [httpd, -f, -p, "8080", -h, /seeded]
    init: true
    restart: always
    deploy: { replicas: 2 }
    x-cluster: { host: shop.test, port: 8080 }
  notes:
    image: shell:1
    command: [sh, -c, 'cat /proc/sys/kernel/random/boot_id >>/notes/boots; exec sleep 99999']
    volumes: ["notes:/notes"]
    init: true
    restart: always
volumes:
  notes:
