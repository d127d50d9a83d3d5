// This file reads stored images from the nodes, for archives and registries.

package transfer

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/driver/image"
	"github.com/cluster/cluster/server/api"
)

// PushToRegistry copies a stored image through this host to the registry in name, with the user's
// credentials. It returns the digest of the manifest.
func PushToRegistry(c *cli.Context, client *api.Client, stored *api.ImageListStub, name string) (string, error) {
	ref, err := image.Parse(name)
	if err != nil {
		return "", err
	}
	domain, _, _ := strings.Cut(name, "/")
	auth, err := image.AuthConfig{}.For(c.Ctx(), domain)
	if err != nil {
		return "", err
	}
	sources := ImagePartSources(c, client, stored, cluster.ID.Short, &ProgressBar{})
	digest, err := image.Registries{}.Push(c.Ctx(), ref, auth, &stored.PushedImage, sources, func(text string) {
		if !c.Bool("quiet") {
			fmt.Fprintln(c.App.Stderr, termfmt.OneLine(text))
		}
	})
	return digest.String(), err
}

// ImagePartSources returns a source for each live node that stores the image.
func ImagePartSources(c *cli.Context, client *api.Client, img *api.ImageListStub, name func(cluster.ID) string, progress *ProgressBar) []image.PartSource {
	var sources []image.PartSource
	for _, holder := range img.Holders {
		if !holder.Whole || slices.Contains(img.DownHolders, holder.NodeID) {
			continue
		}
		var unreachable error // do not wait for the same node at every layer
		sources = append(sources, func(part cluster.ImagePart) (io.ReadCloser, error) {
			if unreachable != nil {
				return nil, unreachable
			}
			body, err := client.ReadImagePart(c.Ctx(), &img.PushedImage, holder.NodeID, part)
			if err != nil {
				unreachable = fmt.Errorf("node %s: %w", name(holder.NodeID), err)
				return nil, unreachable
			}
			return struct {
				io.Reader
				io.Closer
			}{progress.Reader(body), body}, nil
		})
	}
	return sources
}
