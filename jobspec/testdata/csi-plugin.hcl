# CSI plugins are not needed.
job "nfs-plugin" {
  type = "system"

  group "nodes" {
    task "plugin" {
      driver = "docker"
      config {
        image = "nfs-plugin:1"
      }
      csi_plugin {
        id   = "nfs"
        type = "monolith"
      }
    }
  }
}
