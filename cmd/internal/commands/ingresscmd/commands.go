// Package ingresscmd implements `cluster ingress`.
package ingresscmd

import "github.com/cluster/cluster/cmd/internal/cli"

// Command returns `cluster ingress`.
func Command(app *cli.App) *cli.Command {
	return cli.ParentCommand("ingress", "manage ingress routes and TLS certificates",
		ingressEnable(app),
		ingressDisable(app),
		ingressStatus(app),
		ingressHandover(app),
		ingressCertificate(app),
	)
}
