// Package imagecmd implements `cluster image` and `cluster registry`.
package imagecmd

import "github.com/cluster/cluster/cmd/internal/cli"

// Command returns `cluster image`.
func Command(app *cli.App) *cli.Command {
	return cli.ParentCommand("image", "build, push and manage container images without a registry",
		imageBuild(app),
		imagePush(app),
		imageSave(app),
		imageList(app),
		imageRemove(app),
		imageUsage(app),
		imagePrune(app),
	)
}
