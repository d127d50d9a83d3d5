// Package ingressctl is the control plane of the ingress. It starts the proxy process (package
// ingress) and sends it routes and certificates, manages the virtual IP, and scales services up
// from zero on demand.
package ingressctl
