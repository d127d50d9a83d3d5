job "viewer" {
  update {
    min_healthy_time = "0s"
  }
  group "viewer" {
    constraint {
      attribute = "${node.unique.name}"
      value     = "b"
    }
    network {
      mode = "bridge"
    }
    task "viewer" {
      driver = "raw_exec"
      config {
        command = "/bin/sleep"
        args    = ["3600"]
      }
    }
  }
}
