variable "program" {}
job "films" {
  update {
    min_healthy_time = "0s"
  }
  group "films" {
    constraint {
      attribute = "${node.unique.name}"
      value     = "c"
    }
    network {
      mode = "bridge"
      port "http" {
        to = 8080
      }
    }
    service {
      name     = "films"
      port     = "http"
      provider = "nomad"
    }
    task "films" {
      driver = "raw_exec"
      config {
        command = var.program
        args    = ["load", "serve", "8080"]
      }
    }
  }
}
