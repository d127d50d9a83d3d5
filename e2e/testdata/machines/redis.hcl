# A Redis that syncs each write before it replies. Each start records its release in the volume and
# holds a lock until it exits. A start that finds the lock taken records that. -var
# program=REDIS-SERVER
variable "program" {}
variable "release" {
  default = "1"
}

job "redis" {
  group "redis" {
    volume "data" {
      type        = "host"
      source      = "redis"
      access_mode = "single-node-writer"
    }

    network {
      port "redis" {
        static = 6379
      }
    }

    update {
      min_healthy_time = "0s"
    }

    restart {
      attempts = 100000
      interval = "24h"
      delay    = "100ms"
    }

    task "redis" {
      driver = "raw_exec"

      config {
        command = "sh"
        args = ["-c", <<-SCRIPT
          cd local/data || exit 1
          exec 9>>lock
          flock -n 9 || { echo "$NOMAD_ALLOC_ID, release ${var.release}" >>intruders; exit 1; }
          echo "$NOMAD_ALLOC_ID ${var.release}" >>starts
          exec "${var.program}" --bind 0.0.0.0 --protected-mode no --port 6379 --save "" --appendonly yes --appendfsync always
        SCRIPT
        ]
      }

      volume_mount {
        volume      = "data"
        destination = "${NOMAD_TASK_DIR}/data"
      }

      resources {
        cpu    = 10
        memory = 50
      }
    }
  }
}
