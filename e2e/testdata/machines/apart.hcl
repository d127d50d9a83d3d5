# Allocations in bridge mode, one per node. -var program=$HELLO
variable "program" {}
job "app" {
  group "app" {
    count = 2
    update {
      min_healthy_time = "0s"
    }
    constraint {
      distinct_hosts = true
    }
    network {
      mode = "bridge"
      port "http" {
        to = 8080
      }
    }
    service {
      name         = "app"
      port         = "http"
      provider     = "nomad"
      address_mode = "alloc"
    }
    task "app" {
      driver = "raw_exec"
      config {
        command = var.program
      }
    }
  }
}
