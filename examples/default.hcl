# Configuration of this node. After a change: cluster config validate /etc/cluster.d && systemctl reload cluster

data_dir = "/var/lib/cluster"

# Runs processes without isolation. Any user with permission to submit jobs can then run anything here.
#plugin "raw_exec" {
#  config {
#    enabled = true
#  }
#}
