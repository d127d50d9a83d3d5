# Limits the total resources requested by the jobs of all namespaces that use this quota.
name        = "teams"
description = "Shared by all teams"

limit {
  region = "global"

  # 0 means unlimited, and a negative limit allows nothing.
  region_limit {
    cpu       = 20000 # MHz
    memory    = 65536 # MB
    disk      = 0     # MB
    instances = 200

    storage {
      host_volumes = 0 # MB, or a size such as "500 GiB"; a replicated volume counts twice
    }
  }
}
