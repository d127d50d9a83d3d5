# A local value can refer to another with brackets, in either order.
locals {
  command = local["folder"]
  folder  = "/opt/${local["name"]}"
  name    = "app"
}

job "locals" {
  group "main" {
    task "app" {
      driver = "exec"
      config {
        command = local["command"]
      }
    }
  }
}
