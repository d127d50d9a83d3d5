# A web server in a container. It runs on any node that runs containers, with or without Docker Engine:
#
#   cluster job run example.nomad.hcl
#   cluster service info example        # shows its address
#   cluster job logs -f example
#   cluster job stop example
job "example" {
  group "web" {
    # The number of allocations (replicas).
    count = 1

    # Map a dynamic host port to port 80 of the container. For a fixed port, add `static = 8080`.
    network {
      port "http" {
        to = 80
      }
    }

    # The DNS name example.cluster.internal resolves to the healthy allocations.
    service {
      name     = "example"
      provider = "nomad"
      port     = "http"

      check {
        type     = "http"
        path     = "/"
        interval = "10s"
        timeout  = "2s"
      }
    }

    task "web" {
      driver = "docker"

      config {
        image = "nginx:alpine"
        ports = ["http"]
      }

      # Resources reserved on the node. A container that exceeds its memory is killed.
      resources {
        cpu    = 100 # MHz
        memory = 64  # MB
      }
    }
  }
}
