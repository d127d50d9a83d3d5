// Package hosthealth has the rules about hosts that `cluster doctor` and the problem list share, so
// that they agree.
package hosthealth

import "time"

const (
	// CriticalSkew is the largest tolerated difference between a node's clock and the servers'.
	CriticalSkew = time.Minute
	// CriticalFsync is the longest tolerated fsync of a server. Every write to the cluster waits for
	// that of a quorum.
	CriticalFsync = time.Second
	// CertificateWarning and CertificateCritical are remaining lifetimes. A node renews its certificate
	// when 15 days are left, so fewer mean that renewals fail.
	CertificateWarning, CertificateCritical = 14 * 24 * time.Hour, 3 * 24 * time.Hour
)
