job "recorder" {
  group "recorder" {
    volume "data" {
      type        = "host"
      source      = "data"
      access_mode = "single-node-writer"
    }

    task "recorder" {
      driver = "docker"

      config {
        image        = "recorder:1"
        args         = [":7000", "/data"]
        network_mode = "host"
      }

      volume_mount {
        volume      = "data"
        destination = "/data"
      }

      resources {
        memory = 64
      }
    }
  }
}
