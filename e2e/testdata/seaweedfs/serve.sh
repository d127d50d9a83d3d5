# Serves S3 on the first host of a script. Run it with `unshare --mount`.
# SeaweedFS has sockets with fixed names in /tmp, so it gets its own.
mkdir store && cp "$(dirname "$0")/users.json" store && mount --bind store /tmp && cd /tmp &&
  HOME=/tmp TMPDIR=/tmp exec weed server -dir /tmp -ip 10.77.0.1 -master.volumeSizeLimitMB 64 -volume.max 20 \
    -master.telemetry=false -s3 -s3.config users.json
