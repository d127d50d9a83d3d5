job "backoff" {
  group "short" {
    restart {
      delay       = "10s"
      max_delay   = "5s"
      reset_after = "-1s"
    }
    task "app" {
      driver = "exec"
      config { command = "app" }
    }
  }
  group "zero" {
    restart {
      delay     = "0s"
      max_delay = "1m"
    }
    task "app" {
      driver = "exec"
      config { command = "app" }
    }
  }
}
