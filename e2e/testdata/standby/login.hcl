# A service with a private image, and without credentials of its own.
variable "namespace" {}
variable "version" {}
job "app" {
  namespace = var.namespace
  constraint {
    attribute = "${node.unique.name}"
    operator  = "regexp"
    value     = "[bc]"
  }
  update { min_healthy_time = "1s" }
  group "app" {
    task "app" {
      driver      = "docker"
      kill_signal = "SIGKILL"
      config {
        image = "10.77.0.1:5000/app${var.version}"
        args  = ["sleep", "3600"]
      }
    }
  }
}
