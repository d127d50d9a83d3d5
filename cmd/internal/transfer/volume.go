package transfer

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"runtime"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/files/filetree"
	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/server/api"
)

// CopyToVolume streams local files into a volume, with a progress bar on a terminal.
func CopyToVolume(c *cli.Context, client *api.Client, v *cluster.Volume, sources []filetree.Source,
	fence deploy.UploadFence) error {
	// Up to 0.4.0, a node fails if its SMB share has no hard links.
	opts := filetree.Options{Check: fence.Renew, NoHardLinks: v.Share != nil && v.Share.Type == cluster.ShareSMB}
	write := func(to io.Writer) error { return filetree.Write(to, sources, opts) }
	return upload(c, client, v, api.VolumeFilesWrite, fence.Lock.Params(), write)
}

// copiesExactly is false on the systems where package volume cannot read owners, links and holes.
const copiesExactly = runtime.GOOS == "linux"

// FillVolume is CopyToVolume for an unused volume and a whole source, which replaces its content. It also
// keeps hard links, holes and extended attributes, and the node stores the files only once.
func FillVolume(c *cli.Context, client *api.Client, v *cluster.Volume, source filetree.Source, fence deploy.UploadFence) error {
	if source.Name != "." || !copiesExactly {
		return CopyToVolume(c, client, v, []filetree.Source{source}, fence)
	}
	params := fence.Lock.Params()
	params.Set("replace", "true")
	return upload(c, client, v, api.VolumeDataWrite, params, func(to io.Writer) error {
		return volume.WriteFiles(c.Ctx(), to, source.Path, []filetree.Name{"."}, fence.Renew)
	})
}

// PatchVolume applies a patch, whose files are in source, as exactly as FillVolume.
func PatchVolume(c *cli.Context, client *api.Client, v *cluster.Volume, source filetree.Source, p filetree.Patch, fence deploy.UploadFence) error {
	var separate []filetree.Source
	if source.Name != "." || !copiesExactly {
		separate, p.Copy = source.Subs(p.Copy), nil
	}
	header, err := json.Marshal(p)
	if err == nil && !p.IsEmpty() {
		err = upload(c, client, v, api.VolumeFilesPatch, fence.Lock.Params(), func(to io.Writer) error {
			if len(p.Copy) == 0 { // the node acts once it has the header
				if err := fence.Renew(); err != nil {
					return err
				}
			}
			if _, err := to.Write(header); err != nil || len(p.Copy) == 0 {
				return err
			}
			return volume.WriteFiles(c.Ctx(), to, source.Path, p.Copy, fence.Renew)
		})
	}
	if err != nil || len(separate) == 0 {
		return err
	}
	return CopyToVolume(c, client, v, separate, fence)
}

// upload sends what write produces to one of the routes that change a volume's content.
func upload(c *cli.Context, client *api.Client, v *cluster.Volume, route api.Route, params url.Values, write func(io.Writer) error) error {
	progress := NewProgressBar(c, "sent")
	defer progress.Clear()
	archive, to := io.Pipe()
	var writer errgroup.Group
	writer.Go(func() error {
		err := write(to)
		to.CloseWithError(err)
		return err
	})
	var response struct{ Warning string }
	_, err := client.Put(c.Ctx(), route.URL(v.ID.String()), api.Query{Namespace: v.Namespace, Params: params}, progress.Reader(archive), &response)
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

// maxListedNames keeps a request for digests within the size of a request body.
const maxListedNames = 200

// ListVolume returns the files of a volume, or the named ones with their digests. With a server or node up
// to 0.3.0, the error is errors.ErrUnsupported.
func ListVolume(ctx context.Context, client *api.Client, v *cluster.Volume, names []filetree.Name) (files []filetree.File, _ error) {
	for first := true; first || len(names) > 0; first = false {
		var request struct{ Names []filetree.Name }
		var response struct {
			Files []filetree.File
			Error string
		}
		count := min(len(names), maxListedNames)
		request.Names, names = names[:count], names[count:]
		_, err := client.Put(ctx, api.VolumeFilesList.URL(v.ID.String()), api.Query{Namespace: v.Namespace}, request, &response)
		switch {
		case cluster.ReasonOf(err) == cluster.ErrorUnknownRoute:
			return nil, errors.ErrUnsupported
		case err == nil && response.Error != "":
			err = errors.New(response.Error)
		}
		if err != nil {
			return nil, fmt.Errorf("list the files of volume %q: %w", v.Name, err)
		}
		files = append(files, response.Files...)
	}
	return files, nil
}
