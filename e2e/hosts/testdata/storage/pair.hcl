# Each task appends the name of its node to a file whenever it starts.
job "pair" {
  group "pair" {
    volume "one" {
      type   = "host"
      source = "one"
    }

    volume "two" {
      type   = "host"
      source = "two"
    }

    task "container" {
      driver = "docker"

      config {
        image   = "shell:1"
        command = "sh"
        args    = ["-c", "echo ${node.unique.name} | tee -a /seeded/container >>/part/container; sync /seeded/* /part/*; exec sleep 1000000"]
        init    = true
      }

      volume_mount {
        volume      = "one"
        destination = "/seeded"
        populate    = true
      }

      volume_mount {
        volume      = "two"
        destination = "/part"
        subpath     = "sub/path"
      }

      resources {
        memory = 32
      }
    }

    task "exec" {
      driver = "exec"

      config {
        command = "/bin/sh"
        args    = ["-c", "exec >>/part/exec; echo ${node.unique.name}; sync /part/exec; exec sleep 1000000"]
      }

      volume_mount {
        volume      = "two"
        destination = "/part"
        subpath     = "exec"
      }

      resources {
        memory = 32
      }
    }

    task "raw_exec" {
      driver = "raw_exec"

      config {
        command = "/bin/sh"
        args    = ["-c", "cd ${NOMAD_TASK_DIR}/two; echo ${node.unique.name} >>raw_exec; sync raw_exec; exec sleep 1000000"]
      }

      volume_mount {
        volume      = "two"
        destination = "${NOMAD_TASK_DIR}/two"
      }

      resources {
        memory = 32
      }
    }
  }
}
