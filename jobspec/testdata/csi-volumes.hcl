# CSI volumes are accepted. Their mount options have no effect.
job "shop" {
  namespace = "ops"

  group "db" {
    volume "data" {
      type            = "csi"
      source          = "postgres"
      access_mode     = "single-node-writer"
      attachment_mode = "file-system"

      mount_options {
        fs_type = "ext4"
      }
    }
    volume "media" {
      type            = "csi"
      source          = "media files"
      access_mode     = "multi-node-reader-only"
      attachment_mode = "file-system"
      read_only       = true
    }
    task "db" {
      driver = "raw_exec"
      config {
        command = "/bin/true"
      }
    }
  }

  group "shards" {
    count = 3

    volume "shard" {
      type            = "csi"
      source          = "shard"
      access_mode     = "multi-node-single-writer"
      attachment_mode = "file-system"
      per_alloc       = true
    }
    task "shard" {
      driver = "raw_exec"
      config {
        command = "/bin/true"
      }
    }
  }
}
