# Tasks directly in the job block become groups, before the explicit ones.
job "shorthand" {
  group "third" {
    task "t" {
      driver = "docker"
    }
  }
  task "first" {
    driver = "docker"
  }
  task "second" {
    driver = "raw_exec"
  }
}
