job "misfit" {
  group "misfit" {
    task "main" {
      driver = "raw_exec"
      config {
        comand        = "sleep"
        oom_score_adj = "${NOMAD_META_score}"
      }
    }
    task "side" {
      driver = "docker"
      config {
        image = "nginx"
        args  = "-t"
        network_aliases = [
          "side",
        ]
      }
    }
    task "other" {
      driver = "nix"
      config {
        anything = true
      }
    }
  }
}
