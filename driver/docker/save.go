// This file saves an image from the local Docker Engine for `cluster image push`.

package docker

import (
	"context"
	"fmt"
	"io"

	"github.com/moby/moby/client"
)

// Save writes an image from the user's Docker Engine as `docker save` does, so that the CLI can
// push it.
func Save(ctx context.Context, name string, to io.Writer) error {
	engine, err := client.New(client.FromEnv)
	if err != nil {
		return fmt.Errorf("connect to Docker Engine: %w", err)
	}
	defer engine.Close()
	from, err := engine.ImageSave(ctx, []string{name})
	if err != nil {
		return err
	}
	defer from.Close()
	_, err = io.Copy(to, from)
	return err
}
