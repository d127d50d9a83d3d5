plugin "docker" {
  config {
    engine              = "built-in"
    insecure_registries = ["10.77.0.1:5000"]
    gc { image_delay = "2s" }
  }
}
