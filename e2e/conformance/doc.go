// Package conformance compares pods with the workload entries of Kubernetes' conformance list. It does
// not run Kubernetes' own tests, which need its API server.
//
// testdata/entries.tsv classifies each entry, and names the check of each applicable one. A check
// describes what Kubernetes does. The check of an entry marked "same" must pass. The check of an entry
// marked "differs" must fail, and `kube apply` must print the entry's message.
//
// A scenario applies manifests in its own namespace, and runs checks on their pods. All scenarios share
// a cluster of two nodes. The pods run testdata/probe, which reports starts, stops and probes to an HTTP
// server of the scenario. That server's responses decide whether a pod is ready, and how it exits.
//
// To run one scenario as root, and see why its checks fail:
//
//	go test -v ./e2e/conformance -run TestEntries/jobs
package conformance
