# A persistent volume is a directory on a node. Create it with `cluster volume create volume.hcl`.
# Jobs refer to it by name:
#
#   volume "data" {
#     type   = "host"
#     source = "data"
#   }

name = "data"
type = "host"

# The volume is created on the matching node with the most free space. Use node_id to select a
# node, or node_pool to select a pool.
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
