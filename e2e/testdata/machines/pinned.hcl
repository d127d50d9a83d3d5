# A service that cannot leave the node of its volume "rows".
job "db" {
  group "db" {
    volume "data" {
      type   = "host"
      source = "rows"
    }
    update { min_healthy_time = "0s" }
    task "db" {
      driver = "raw_exec"
      config {
        command = "sleep"
        args    = ["4788"]
      }
      volume_mount {
        volume      = "data"
        destination = "${NOMAD_TASK_DIR}/data"
      }
    }
  }
}
