# A file written under a volume mount is hidden from the task.
job "db" {
  group "db" {
    volume "data" {
      type   = "host"
      source = "data"
    }
    task "db" {
      driver = "docker"
      config {
        image = "db:1"
      }
      volume_mount {
        volume      = "data"
        destination = "/local/data"
      }
      template {
        data        = "port = 1"
        destination = "${NOMAD_TASK_DIR}/data/db.conf"
      }
      template {
        data        = "port = 2"
        destination = "local/database.conf"
      }
      artifact {
        source      = "https://example.com/seed.sql"
        destination = "local/data"
      }
    }
  }
}
