# Each task reads ADDRESS/PORT from its FIFO "request", and writes to "response" whether it can connect.
job "prober" {
  type = "system"

  dynamic "group" {
    for_each = ["bridge", "host"]
    labels   = [group.value]

    content {
      # An emulated node can miss its heartbeats. The probe script expects one allocation per group.
      disconnect {
        lost_after = "1h"
        replace    = false
      }

      network {
        mode = group.value
      }

      task "prober" {
        driver = "exec"

        config {
          command = "/bin/bash"
          args    = ["local/prober"]
        }

        template {
          destination = "local/prober"
          data        = <<-END
            cd local
            mkfifo request response
            while read -r target <request; do
              if timeout 4 bash -c ": </dev/tcp/$target"; then result=open; else result=closed; fi
              echo "$NOMAD_GROUP_NAME=$result" >response
            done
          END
        }

        resources {
          cpu    = 50
          memory = 32
        }
      }
    }
  }
}
