# An example job. It runs on any node with the raw_exec driver, such as `cluster agent -dev`:
#
#   cluster job run example.nomad.hcl
#   cluster job status example
#   cluster alloc logs -f -job example
#   cluster job stop example
#
# Check your changes with `cluster job validate FILE`. Commented-out settings are optional.

# An input variable. Set it with -var greeting=Hi, a -var-file, or the environment variable
# CLUSTER_VAR_greeting.
variable "greeting" {
  description = "The message that the task prints."
  type        = string
  default     = "Hello"
}

job "example" {
  # A service job runs until it is stopped, and a batch job until it completes. system and
  # sysbatch do the same on every eligible node.
  type = "service"

  # Where the job may run. By default, it may run in any datacenter.
  #
  # datacenters = ["dc1", "edge-*"]
  # node_pool   = "default"
  # namespace   = "default"

  # Run only on nodes that match this constraint.
  constraint {
    attribute = "${attr.kernel.name}"
    value     = "linux"
  }

  # Rolling update: replace one allocation at a time, and continue once the new one has been
  # healthy for min_healthy_time.
  update {
    max_parallel     = 1
    min_healthy_time = "5s"
    healthy_deadline = "2m"
  }

  # The tasks of a group run together on one node. A job can have several groups.
  group "example" {
    # The number of allocations (replicas). `cluster job scale example 3` changes it, within the
    # limits of the scaling block.
    count = 1

    scaling {
      min = 1
      max = 5
    }

    # Spread the allocations over different nodes where possible.
    spread {
      attribute = "${node.unique.name}"
    }

    # A dynamic host port, passed to the task as NOMAD_PORT_http. For a fixed port, add
    # `static = 8080`.
    network {
      port "http" {}
    }

    # The DNS name example.cluster.internal resolves to the healthy allocations.
    service {
      name     = "example"
      provider = "nomad"
      port     = "http"
      tags     = ["first-try"]

      # If the task listens on the port, add a health check:
      #
      # check {
      #   type     = "http"
      #   path     = "/health"
      #   interval = "10s"
      #   timeout  = "2s"
      # }
    }

    # How often a task that exits is restarted on its node. After that, the allocation fails and
    # is rescheduled.
    restart {
      attempts = 2
      interval = "30m"
      delay    = "15s"
      mode     = "fail"
    }

    # How long to wait for an unreachable node before its allocation is considered lost.
    #
    # disconnect {
    #   lost_after = "5m"
    # }

    task "example" {
      # raw_exec runs an executable on the host; docker runs a container.
      driver = "raw_exec"

      config {
        command = "/bin/sh"
        args    = ["-c", "while :; do echo \"$GREETING from $NODE, port $NOMAD_PORT_http\"; sleep 5; done"]
      }

      # driver = "docker"
      #
      # config {
      #   image = "nginx:alpine"
      #   ports = ["http"]
      # }

      env {
        GREETING = var.greeting
        NODE     = "${node.unique.name}"
      }

      # Resources reserved on the node; `cluster alloc status` shows the usage. A container that
      # exceeds its memory is killed. So is a raw_exec task if the agent's configuration sets
      # hard_limits = true for that driver.
      resources {
        cpu    = 50 # MHz
        memory = 32 # MB
      }

      # Log rotation, applied separately to stdout and stderr.
      logs {
        max_files     = 3
        max_file_size = 5 # MB
      }

      # How long the task has to shut down gracefully before it is killed.
      kill_timeout = "5s"
    }
  }
}
