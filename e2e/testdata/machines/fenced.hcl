# Keeps writing the time to a file per allocation. -var dir=DIR
variable "dir" {}

# The node stops the task after this long without contact to a server.
variable "alone" {
  default = "3s"
}

job "fenced" {
  group "fenced" {
    disconnect {
      stop_on_client_after = var.alone
    }
    reschedule {
      delay          = "5s"
      delay_function = "constant"
      unlimited      = true
    }
    update {
      min_healthy_time = "0s"
    }
    restart {
      attempts = 0
      mode     = "fail"
    }
    task "fenced" {
      driver       = "raw_exec"
      kill_timeout = "1s"
      config {
        command = "sh"
        args    = ["-c", "trap '' TERM INT; while :; do date +%s%N; sleep 0.01; done >${var.dir}/$NOMAD_ALLOC_ID"]
      }
      resources {
        cpu    = 10
        memory = 10
      }
    }
  }
}
