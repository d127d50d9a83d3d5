// Package servicecmd implements `cluster service`.
package servicecmd

import "github.com/cluster/cluster/cmd/internal/cli"

// Command returns `cluster service`.
func Command(app *cli.App) *cli.Command {
	return cli.ParentCommand("service", "inspect services and manage network policy",
		serviceList(app),
		serviceInfo(app),
		serviceAllow(app),
		serviceDeny(app),
		cli.ParentCommand("rule", "list and delete network policy rules",
			serviceRuleList(app),
			serviceRuleDelete(app),
		),
	)
}
