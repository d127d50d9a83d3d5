# A service with a private image. Only nodes that run it can read the password.
variable "version" { default = ":latest" }
variable "nodes" { default = "[bc]" }
job "app" {
  constraint {
    attribute = "${node.unique.name}"
    operator  = "regexp"
    value     = var.nodes
  }
  update { min_healthy_time = "1s" }
  group "app" {
    task "app" {
      driver      = "docker"
      kill_signal = "SIGKILL"
      secret "pull" {
        provider = "nomad"
        path     = "nomad/jobs/app"
      }
      config {
        image = "10.77.0.1:5000/app${var.version}"
        args  = ["sleep", "3600"]
        auth {
          username = "ci"
          password = "${secret.pull.password}"
        }
      }
    }
  }
}
