package display

import (
	"cmp"

	"github.com/cluster/cluster/cluster"
)

// The API's values below are stored, or matched by scripts and by servers of version 0.2.0, so they
// never change. The CLI rewords them for display; -json, -t and -filter use the API's values.

// Reach names the clients that can reach a port.
func Reach(r cluster.Exposure) string {
	switch r {
	case cluster.ExposureNone:
		return "none"
	case cluster.ExposureHost:
		return "this host"
	case cluster.ExposurePublic:
		return "the internet"
	}
	return string(r)
}

// EvalDescription rewords the status description of an evaluation.
func EvalDescription(e *cluster.Evaluation) string {
	if e.Reason() == cluster.StatusManualStep {
		return "triggered by a manual change to the deployment"
	}
	return e.StatusDescription
}

// CertificateSource names the origin of an ingress certificate.
func CertificateSource(source string) string {
	return cmp.Or(map[string]string{"given": "file", "ordered": "ACME", "inside": "internal CA"}[source], source)
}

// QuotaResource names a resource of a quota.
func QuotaResource(name string) string {
	if name == "instances" {
		return "allocations"
	}
	return name
}

// NetworkCheckName rewords the name of a check of `cluster doctor network`.
func NetworkCheckName(name string) string {
	return cmp.Or(map[string]string{
		"instance":       "allocation",
		"packet rules":   "nftables",
		"neighbours":     "local peers",
		"names":          "DNS",
		"other machines": "outbound",
		"router":         "NAT",
	}[name], name)
}
