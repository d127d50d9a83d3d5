services:
  confined:
    image: probe:1
    init: true
    stop_grace_period: 30s
  control:
    image: probe:1
    security_opt: [seccomp=unconfined]
