# Allocations that read a password and print only its checksum, one line per start.
job "shop" {
  group "shop" {
    count = 3

    constraint {
      distinct_hosts = true
    }

    update {
      max_parallel     = 1
      min_healthy_time = "0s"
    }

    task "shop" {
      driver = "raw_exec"
      config {
        command = "sh"
        args    = ["-c", "echo got $(printf %s \"$PASSWORD\" | sha256sum | cut -c1-8); exec sleep 100000"]
      }
      template {
        data        = "PASSWORD={{ with nomadVar \"shop/db\" }}{{ .password }}{{ end }}\n"
        destination = "secrets/env"
        env         = true
        splay       = "100ms"
      }
      resources {
        cpu    = 10
        memory = 10
      }
    }
  }
}
