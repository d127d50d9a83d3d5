// This file implements `cluster volume copy`.

package volumecmd

import (
	"fmt"
	"os"
	"path"
	"path/filepath"
	"strings"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/transfer"
	"github.com/cluster/cluster/internal/files/filetree"
	"github.com/cluster/cluster/internal/project/deploy"
)

func volumeCopy(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "copy", Short: "copy local files into a volume", Args: "LOCAL_PATH VOLUME[:SUBPATH]", MinArgs: 2, MaxArgs: 2,
		Long: "The content of a directory is copied to the top of the volume, or to SUBPATH, which also gets\n" +
			"the directory's owner and mode. A file is copied into the top, or becomes SUBPATH; end SUBPATH\n" +
			"with a slash to keep the file's name.\n\n" +
			"Files of the same name are overwritten, and other files stay. Owners, modes, modification times\n" +
			"and symlinks are preserved. Tasks may keep running.",
		Example: "cluster volume copy ./html website\ncluster volume copy app.ini gitea:conf/app.ini",
		Run: func(c *cli.Context) error {
			local := c.Args().First()
			name, subpath, _ := strings.Cut(c.Args().Get(1), ":")
			source, err := volumeCopySource(local, subpath)
			if err != nil {
				return fmt.Errorf("copy to volume %q: %w", name, err)
			}
			client, v, err := findVolume(c, name)
			if err != nil {
				return err
			}
			if err := transfer.CopyToVolume(c, client, v, []filetree.Source{source}, deploy.UploadFence{}); err != nil {
				return err
			}
			c.Out.Line("Copied %s to volume %q at %s", local, v.Name, path.Join("/", source.Name))
			return nil
		},
	})
}

// volumeCopySource returns the place of a local file or directory in the volume.
func volumeCopySource(local, subpath string) (filetree.Source, error) {
	info, err := os.Stat(local)
	if err != nil {
		return filetree.Source{}, err
	}
	name := path.Clean(strings.TrimLeft(subpath, "/"))
	if strings.HasPrefix(name+"/", "../") {
		return filetree.Source{}, fmt.Errorf("subpath %q is outside the volume", subpath)
	}
	if !info.IsDir() && (name == "." || strings.HasSuffix(subpath, "/")) {
		name = path.Join(name, filepath.Base(local))
	}
	return filetree.Source{Path: local, Name: name}, nil
}
