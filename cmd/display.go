package cmd

import (
	"cmp"

	"github.com/cluster/cluster/cluster"
)

// The API's values below are stored, or matched by scripts and by servers of version 0.2.0, so they
// never change. The CLI rewords them for display; -json, -t and -filter use the API's values.

// displayReach names the clients that can reach a port.
func displayReach(r cluster.Exposure) string {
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

// displayEvalDescription rewords the status description of an evaluation.
func displayEvalDescription(description string) string {
	if description == "somebody steered the deployment" {
		return "triggered by a manual change to the deployment"
	}
	return description
}

// displayCertificateSource names the origin of an ingress certificate.
func displayCertificateSource(source string) string {
	return cmp.Or(map[string]string{"given": "file", "ordered": "ACME", "inside": "internal CA"}[source], source)
}

// displayResource names a resource of a quota.
func displayResource(name string) string {
	if name == "instances" {
		return "allocations"
	}
	return name
}

// displayStep rewords the name of a check of `cluster doctor network`.
func displayStep(name string) string {
	return cmp.Or(map[string]string{
		"instance":       "allocation",
		"packet rules":   "nftables",
		"neighbours":     "local peers",
		"names":          "DNS",
		"other machines": "outbound",
		"router":         "NAT",
	}[name], name)
}

// displayAction rewords the action of an audit log entry, and returns the object that follows it.
func displayAction(action, object string) (string, string) {
	switch action {
	case "make cluster":
		switch object {
		case "closed":
			return "enable authentication", ""
		case "open":
			return "disable authentication", ""
		}
		action = "configure authentication"
	case "mark version of job":
		action = "set stability of job"
	case "launch job":
		action = "force periodic job"
	case "set health in deployment":
		action = "set allocation health in deployment"
	case "forget allocation":
		action = "garbage collect allocation"
	case "forget allocations of node":
		action = "garbage collect node"
	case "write meta of node":
		action = "write metadata of node"
	case "write rule of services":
		action = "write network policy rule"
	case "delete rule of services":
		action = "delete network policy rule"
	case "rotate key of variables":
		action = "rotate root key"
	case "delete key of variables":
		action = "delete root key"
	case "delete claim on volume":
		action = "delete volume claim"
	case "count summaries anew":
		action = "reconcile job summaries"
	case "collect garbage":
		action = "run garbage collection"
	case "make join token":
		action = "create join token"
	case "restore the authority's key":
		action = "restore CA key"
	case "make first token":
		action = "bootstrap ACLs"
	case "make token":
		action = "create token"
	case "make one-time token":
		action = "create one-time token"
	case "sign in":
		action = "log in"
	case "send program to node":
		action = "upload binary to node"
	case "install program on node":
		action = "install binary on node"
	}
	return action, object
}
