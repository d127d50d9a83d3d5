// Package examples embeds the files that every kind of installation puts on a host, so that
// `cluster init`, the Debian package and the manual share one copy. It is not a stable API.
package examples

import "embed"

// Units holds the systemd units, by file name.
//
//go:embed *.service
var Units embed.FS

// DefaultConfig is /etc/cluster.d/cluster.hcl of a new installation.
//
//go:embed default.hcl
var DefaultConfig string

// NeedrestartConfig is /etc/needrestart/conf.d/cluster.conf.
//
//go:embed needrestart.conf
var NeedrestartConfig string
