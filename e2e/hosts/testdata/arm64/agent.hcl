plugin "docker" {
  config {
    allow_privileged = true # for seccomp=unconfined
  }
}
