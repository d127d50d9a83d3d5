# Nodes join this pool, and jobs select it, with node_pool = "example".
node_pool "example" {
  description = "An example"

  meta {
    owner = "platform"
  }

  # Override the cluster's scheduler configuration for the jobs in this pool.
  # scheduler_config {
  #   scheduler_algorithm             = "spread"
  #   memory_oversubscription_enabled = true
  # }
}
