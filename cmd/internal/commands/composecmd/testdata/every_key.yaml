# How TestEveryKeyHasAnEffectOrIsReported tries the keys for which a sample of the schema's type does
# not do. "s" is the service, "*" is the name "x", and lists are transparent.
#   value    the key's value; the keys below it are not tried if the whole key is reported
#   with     settings of the service that the key, and those below it, need
#   top      the same for the project
#   asService  the keys below it are those of a service, and are not tried again
#   refused  the value is an error
#   holds    why the key's meaning holds although nothing changes
version: {holds: it is obsolete in Compose}
include: {top: {include: [{path: included.yaml}]}}
include.path: {value: sub/included.yaml}
include.project_directory: {value: sub}
jobs: {value: {j: {image: web, triggers: {manual: true}}}}
models: {value: {x: {model: m}}, refused: true}
configs: {with: {configs: [x]}}
configs.*.content: {top: {configs: {x: {content: base}}}}
configs.*.environment: {top: {configs: {x: {environment: base}}}}
configs.*.external.name: {top: {configs: {x: {external: {name: base}}}}}
configs.*.name: {top: {configs: {x: {external: true}}}}
secrets: {with: {secrets: [x]}}
secrets.*.environment: {top: {secrets: {x: {environment: base}}}}
secrets.*.external.name: {top: {secrets: {x: {external: {name: base}}}}}
secrets.*.name: {top: {secrets: {x: {external: true}}}}
networks: {with: {networks: [x]}}
networks.*.attachable: {holds: any job can join a network}
networks.*.ipam: {value: {driver: sample}}
volumes: {with: {volumes: [{type: volume, source: x, target: /data}]}}

s.attach: {holds: up does not follow logs}
s.blkio_config: {value: {weight: 100}}
s.build: {with: {build: {context: .}}}
s.build.additional_contexts: {value: {x: sub}}
s.build.context: {value: sub}
s.build.dockerfile: {value: sub/Dockerfile}
s.build.extra_hosts: {value: ["db:192.0.2.1"]}
s.build.network: {value: none}
s.build.secrets: {with: {build: {context: ., secrets: [{source: x}]}}}
s.build.ssh: {value: [default]}
s.build.ulimits: {value: {nofile: 7}}
s.configs: {with: {configs: [{source: x}]}}
s.configs.gid: {value: "7"}
s.configs.uid: {value: "7"}
s.credential_spec: {value: {file: sample}, refused: true}
s.depends_on: {with: {depends_on: {x: {condition: service_started}}}}
s.depends_on.*.required: {value: false}
s.deploy.mode: {value: global}
s.deploy.placement.constraints: {value: [node.hostname == a]}
s.deploy.placement.preferences.spread: {value: node.labels.zone}
s.deploy.resources.limits.memory: {value: 70m}
s.deploy.resources.reservations.memory: {value: 70m}
s.deploy.resources.reservations.devices: {with: {deploy: {resources: {reservations: {devices: [{capabilities: [gpu]}]}}}}}
s.deploy.restart_policy: {with: {deploy: {restart_policy: {max_attempts: 2}}}}
s.deploy.restart_policy.condition: {value: none}
s.deploy.restart_policy.delay: {value: 7s}
s.deploy.restart_policy.window: {value: 7s}
s.deploy.rollback_config: {value: {parallelism: 7}}
s.deploy.update_config.delay: {value: 7s}
s.deploy.update_config.monitor: {value: 7s}
s.develop: {value: {watch: [{path: ., action: restart}]}}
s.devices: {with: {devices: [{source: /dev/null, target: /dev/x}]}}
s.devices.source: {value: /dev/zero}
s.env_file: {with: {env_file: [{path: base}]}}
s.env_file.format: {value: raw}
s.env_file.required: {value: true, with: {env_file: [{path: missing, required: false}]}, refused: true}
s.expose: {holds: all ports are open within a network}
s.extends: {with: {extends: {file: included.yaml, service: base}}}
s.extends.file: {value: sub/included.yaml}
s.external_links: {value: ["db:alias"]}
s.extra_hosts: {value: ["db:192.0.2.1"]}
s.gpus: {with: {gpus: [{driver: nvidia}]}}
s.healthcheck.interval: {value: 7s}
s.healthcheck.start_interval: {value: 7s}
s.healthcheck.start_period: {value: 7s}
s.healthcheck.timeout: {value: 7s}
s.links: {value: ["x:alias"]}
s.models: {value: {x: {model_var: M}}, top: {models: {x: {model: m}}}, refused: true}
s.network_mode: {value: host}
s.networks: {with: {networks: {x: {}}}}
s.networks.*.ipv4_address: {value: 172.29.5.10}
s.networks.*.use_service_name_alias: {value: false}
s.platform: {value: linux/arm64}
s.ports: {with: {ports: [{target: 80}]}}
s.ports.app_protocol: {holds: it is a hint for readers}
s.ports.host_ip: {value: 127.0.0.1}
s.ports.mode: {value: host, holds: a port is always published on the container's node}
s.ports.name: {holds: it is a name for readers}
s.ports.protocol: {value: udp}
s.post_start: {with: {post_start: [{command: base}]}}
s.pre_start: {value: [{command: sample}], asService: true}
s.pre_stop: {with: {pre_stop: [{command: base}]}}
s.provider: {value: {type: sample}, refused: true}
s.pull_policy: {value: never}
s.restart: {value: always}
s.secrets: {with: {secrets: [{source: x}]}}
s.secrets.gid: {value: "7"}
s.secrets.uid: {value: "7"}
s.stop_grace_period: {value: 7s}
s.tmpfs: {value: /run}
s.ulimits: {with: {ulimits: {x: {soft: 1, hard: 9}}}}
s.use_api_socket: {refused: true}
s.volumes: {with: {volumes: [{type: volume, source: x, target: /data}]}}
s.volumes.bind: {with: {volumes: [{type: bind, source: /srv, target: /data, bind: {create_host_path: true}}]}}
s.volumes.bind.create_host_path: {value: false}
s.volumes.bind.propagation: {value: rslave}
s.volumes.consistency: {holds: mounts are always consistent on Linux}
s.volumes.target: {value: /other}
s.volumes.tmpfs: {with: {volumes: [{type: tmpfs, target: /data}]}}
s.volumes.type: {value: tmpfs}
s.volumes_from: {value: [x]}
