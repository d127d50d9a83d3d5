# A persistent volume keeps the data of jobs. Create it with `cluster volume create volume.hcl`.
# Jobs refer to it by name:
#
#   volume "data" {
#     type   = "host"
#     source = "data"
#   }

name = "data"
type = "host"

# The storage class: local, replicated, or a share from `cluster storage class list`. Without it,
# the volume gets the default class.
# class = "nas"

# When a single writer of a shared volume fails over: "fenced" once its node cannot write any more,
# or "lease" after 20 seconds, which risks the data.
# failover = "fenced"

# A local volume is created on the matching node that the scheduler chooses. Use node_id to select
# a node, or node_pool to select a pool.
constraint {
  attribute = "${attr.kernel.name}"
  value     = "linux"
}

# The minimum free space on the node.
capacity_min = "1GB"

# The allowed access modes. Without a capability block, all modes are allowed.
capability {
  access_mode     = "single-node-writer"
  attachment_mode = "file-system"
}

# The permissions and owner of the directory.
parameters {
  mode = "0700"
  # uid = "999"
  # gid = "999"
}
