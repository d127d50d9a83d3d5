package hosthealth

// The remedies for the faults of a host. They have no final period.
const (
	RemedyClock           = "Synchronize the clocks with NTP, for example with `timedatectl set-ntp true`"
	RemedyNodeCertificate = `Correct the clocks, and look for "cannot renew the node certificate" in the agent's log`
	RemedyAPICertificate  = "Replace the file that tls.cert_file names, and run `systemctl reload cluster` on the node"
	RemedySlowDisk        = "Put the data directory on an SSD, or move tasks with heavy I/O to another disk"
)
