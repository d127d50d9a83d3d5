# Legacy constructs are accepted with a warning.
job "old" {
  group "web" {
    network {
      mode = "bridge"
      port "http" {}
    }
    volume "data" {
      type      = "host"
      source    = "old"
      read_only = true
    }
    volume "data" {
      type   = "host"
      source = "new"
    }
    service {
      name = "native"
      port = "http"
      connect {
        native = true
      }
    }
    service {
      name = "proxied"
      port = "8080"
      connect {
        sidecar_service {}
        sidecar_task {
          resources {
            cpu = 50
          }
          logs {
            enabled = false
          }
        }
      }
    }
    task "t" {
      driver = "docker"
      config {
        image = "x"
      }
      volume_mount {
        volume      = "data"
        destination = "/data"
      }
      resources {
        memory = 32
        disk   = 64
      }
    }
  }
}
