# The deb and rpm packages. .ci/package/build runs nFPM in a directory with the files named here.
name: cluster
arch: ${ARCH}
version: ${VERSION}
version_schema: none
section: admin
maintainer: cluster maintainers <maintainers@users.noreply.cluster.example>
homepage: https://github.com/cluster/cluster
license: Apache-2.0
description: |-
  lightweight orchestrator for containers and processes
  Runs Compose projects, Nomad job files and Kubernetes manifests on one or more
  hosts. A single binary provides the scheduler, replicated state, service
  discovery and ingress.
recommends: [systemd]
umask: 0o022

contents:
  - {src: cluster, dst: /usr/bin/cluster, file_info: {mode: 0755}}
  - {src: "*.service", dst: /usr/lib/systemd/system/}
  - {dst: /etc/cluster.d, type: dir}
  - {src: examples/default.hcl, dst: /etc/cluster.d/cluster.hcl, type: config|noreplace}
  - {src: needrestart.conf, dst: /etc/needrestart/conf.d/cluster.conf, type: config|noreplace}
  - {src: completion.bash, dst: /usr/share/bash-completion/completions/cluster}
  - {src: completion.fish, dst: /usr/share/fish/vendor_completions.d/cluster.fish}
  - {src: completion.zsh, dst: /usr/share/zsh/vendor-completions/_cluster, packager: deb}
  - {src: completion.zsh, dst: /usr/share/zsh/site-functions/_cluster, packager: rpm}
  - {dst: /usr/share/doc/cluster, type: dir}
  - {dst: /usr/share/doc/cluster/examples, type: dir}
  - {src: "examples/*.hcl", dst: /usr/share/doc/cluster/examples/}
  # Minimal Debian systems keep only the file "copyright" of /usr/share/doc, so it has the notices too.
  - {src: copyright, dst: /usr/share/doc/cluster/copyright, packager: deb}
  - {dst: /usr/share/licenses/cluster, type: dir, packager: rpm}
  - {src: LICENSE, dst: /usr/share/licenses/cluster/LICENSE, type: license, packager: rpm}
  - {src: THIRD_PARTY_NOTICES.txt, dst: /usr/share/licenses/cluster/THIRD_PARTY_NOTICES.txt, type: license, packager: rpm}

scripts: {preinstall: preinst, postinstall: postinst, preremove: prerm, postremove: postrm}

overrides:
  deb:
    suggests: [docker.io, drbd-utils, restic (>= 0.17)]
  rpm:
    depends: [/usr/sbin/groupadd]
    suggests: [drbd-utils, restic >= 0.17]

deb:
  compression: gzip
rpm:
  buildhost: localhost # the default, the real host name, would make the package irreproducible
