// Package namespacecmd implements `cluster namespace` and `cluster quota`.
package namespacecmd

import "github.com/cluster/cluster/cmd/internal/cli"

// Command returns `cluster namespace`.
func Command(app *cli.App) *cli.Command {
	return cli.ParentCommand("namespace", "manage namespaces and their limits",
		namespaceApply(app),
		namespaceList(app),
		namespaceStatus(app),
		namespaceInspect(app),
		namespaceDelete(app),
	)
}

// Quota returns `cluster quota`.
func Quota(app *cli.App) *cli.Command {
	return cli.ParentCommand("quota", "manage resource quotas shared by namespaces",
		quotaApply(app),
		quotaList(app),
		quotaStatus(app),
		quotaInspect(app),
		quotaDelete(app),
		quotaInit(app),
	)
}
