// Package volumecmd implements `cluster volume`.
package volumecmd

import "github.com/cluster/cluster/cmd/internal/cli"

// Command returns `cluster volume`.
func Command(app *cli.App) *cli.Command {
	return cli.ParentCommand("volume", "manage persistent volumes",
		volumeCreate(app),
		volumeList(app),
		volumeStatus(app),
		volumeDelete(app),
		volumeBackup(app),
		volumeBackups(app),
		volumeRestore(app),
		volumeVerify(app),
		volumeCopy(app),
		volumeMove(app),
		volumeRelease(app),
		volumePromote(app),
		volumeRebuild(app),
		volumeCompare(app),
		volumeAdopt(app),
		volumeRegister(app),
		volumeInit(app),
		cli.ParentCommand("anonymous", "manage the volumes that keep an image's VOLUME on a node",
			anonymousList(app),
			anonymousDelete(app),
		),
		cli.ParentCommand("claim", "manage the claims that bind allocations to volumes",
			claimList(app),
			claimDelete(app),
		),
	)
}
