// This file implements `cluster volume copy`.

package cmd

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/filetree"
	"github.com/cluster/cluster/server/api"
	"github.com/urfave/cli/v2"
	"golang.org/x/sync/errgroup"
)

func (app *application) volumeCopy() *cli.Command {
	return app.newCommand(commandSpec{
		name: "copy", short: "copy local files into a volume", args: "LOCAL_PATH VOLUME[:SUBPATH]", minArgs: 2, maxArgs: 2,
		long: "The content of a directory is copied to the top of the volume, or to SUBPATH, which also gets\n" +
			"the directory's owner and mode. A file is copied into the top, or becomes SUBPATH; end SUBPATH\n" +
			"with a slash to keep the file's name.\n\n" +
			"Files of the same name are overwritten, and other files stay. Owners, modes, modification times\n" +
			"and symlinks are preserved. Tasks may keep running.",
		example: "cluster volume copy ./html website\ncluster volume copy app.ini gitea:conf/app.ini",
		run: func(c *cmdContext) error {
			local := c.Args().First()
			name, subpath, _ := strings.Cut(c.Args().Get(1), ":")
			source, err := volumeCopySource(local, subpath)
			if err != nil {
				return fmt.Errorf("copy to volume %q: %w", name, err)
			}
			client, v, err := c.findVolume(name)
			if err != nil {
				return err
			}
			if err := c.copyToVolume(client, v, []filetree.Source{source}); err != nil {
				return err
			}
			c.out.Line("Copied %s to volume %q at %s", local, v.Name, path.Join("/", source.Name))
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

// copyToVolume streams local files into a volume, with a progress bar on a terminal.
func (c *cmdContext) copyToVolume(client *api.Client, v *cluster.Volume, sources []filetree.Source) error {
	progress := c.newProgressBar("sent")
	defer progress.clear()
	archive, to := io.Pipe()
	var writer errgroup.Group
	writer.Go(func() error {
		err := filetree.Write(to, sources)
		to.CloseWithError(err)
		return err
	})
	err := client.CopyToVolume(c.ctx(), v.Namespace, v.ID, progress.reader(archive))
	archive.Close()
	if readErr := writer.Wait(); readErr != nil && !errors.Is(readErr, io.ErrClosedPipe) {
		return fmt.Errorf("copy to volume %q: %w: the volume is unchanged", v.Name, readErr)
	}
	return err
}
