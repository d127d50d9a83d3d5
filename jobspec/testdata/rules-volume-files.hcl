job "files" {
  group "files" {
    volume "data" {
      type      = "host"
      source    = "data"
      read_only = true
    }

    task "process" {
      driver = "raw_exec"

      config {
        command = "true"
      }

      artifact {
        source = "image://Files@sha256:abc"
      }

      artifact {
        source  = "image://files:1"
        options = { archive = "false" }
      }

      volume_mount {
        volume      = "data"
        destination = "local/data"
        subpath     = "conf/../../other"
        populate    = true
      }
    }
  }
}
