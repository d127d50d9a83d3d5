# A task's environment variables can refer to each other, but not in a cycle.
job "circles" {
  group "g" {
    task "t" {
      driver = "docker"
      env {
        ROOT  = "/srv"
        DATA  = "${ROOT}/data"
        ONE   = "1${TWO}"
        TWO   = "2${ONE}"
        AFTER = "${ONE}"
        PATH  = "/opt/bin:${PATH}"
      }
      config {
        image = "x"
      }
    }
  }
}
