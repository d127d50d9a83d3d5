// This file streams the layers of a pushed image, for artifacts.

package image

import (
	"context"
	"fmt"
	"io"

	"golang.org/x/sync/errgroup"
)

// ReadPushedLayers passes each layer of the image that was pushed to the namespace to read, as a tar
// archive, lowest first. The image may be for any architecture. A layer's digest is verified only
// after it was read, so after an error the caller must discard what it has read.
func ReadPushedLayers(ctx context.Context, from Peers, namespace, name string, read func(layer io.Reader) error) error {
	ref, err := Parse(name)
	if err != nil {
		return err
	}
	pushed, err := ResolvePushed(ctx, from, namespace, ref, false)
	if err != nil {
		return fmt.Errorf("look up image %q: %w", name, err)
	}
	if pushed == nil {
		return SuggestPushed(ctx, from, namespace, ref, fmt.Errorf("image %q was not pushed to namespace %q: push it with `cluster image push`", name, namespace))
	}
	for i, part := range pushed.Parts[1:] {
		group, ctx := errgroup.WithContext(ctx)
		layer, to := io.Pipe()
		group.Go(func() error { return to.CloseWithError(copyPart(ctx, to, from, pushed, part, func(int64) {})) })
		group.Go(func() error {
			defer layer.Close()
			if err := read(layer); err != nil {
				return err
			}
			_, err := io.Copy(io.Discard, layer) // ends with the error of copyPart, if any
			return err
		})
		if err := group.Wait(); err != nil {
			return fmt.Errorf("layer %d of %d of image %q: %w", i+1, len(pushed.Parts)-1, name, err)
		}
	}
	return nil
}
