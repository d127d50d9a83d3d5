package transfer

import (
	"errors"
	"fmt"
	"io"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/termfmt"
	"github.com/cluster/cluster/internal/filetree"
	"github.com/cluster/cluster/server/api"
)

// CopyToVolume streams local files into a volume, with a progress bar on a terminal. It calls
// beforeCommit, unless it is nil, after the last file. If that fails, the volume is unchanged.
func CopyToVolume(c *cli.Context, client *api.Client, v *cluster.Volume, sources []filetree.Source,
	beforeCommit func() error) error {
	progress := NewProgressBar(c, "sent")
	defer progress.Clear()
	archive, to := io.Pipe()
	var writer errgroup.Group
	writer.Go(func() error {
		err := filetree.WriteChecked(to, sources, beforeCommit)
		to.CloseWithError(err)
		return err
	})
	var response struct{ Warning string }
	_, err := client.Put(c.Ctx(), api.VolumeFilesWrite.URL(v.ID.String()), api.Query{Namespace: v.Namespace}, progress.Reader(archive), &response)
	archive.Close()
	if readErr := writer.Wait(); readErr != nil && !errors.Is(readErr, io.ErrClosedPipe) {
		return fmt.Errorf("copy to volume %q: %w: the volume is unchanged", v.Name, readErr)
	}
	if response.Warning != "" {
		progress.Clear()
		c.Out.Warn("volume %q: %s", v.Name, termfmt.Printable(response.Warning))
	}
	return err
}
