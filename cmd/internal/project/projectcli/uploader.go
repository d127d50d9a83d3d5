// This file sends a project's files and builds to the cluster.

package projectcli

import (
	"context"
	"io"
	"os"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/project/buildflags"
	"github.com/cluster/cluster/cmd/internal/project/imagebuild"
	"github.com/cluster/cluster/cmd/internal/transfer"
	"github.com/cluster/cluster/internal/files/filetree"
	"github.com/cluster/cluster/internal/project/composefile"
	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/server/api"
)

// Uploader implements deploy.Uploader. It prints to the output of Context.
type Uploader struct {
	Context   *cli.Context
	Client    *api.Client
	Namespace string
}

// CopyToVolume implements deploy.Uploader.
func (u Uploader) CopyToVolume(ctx context.Context, v *cluster.Volume, files []filetree.Source, fence deploy.UploadFence) error {
	return transfer.CopyToVolume(u.Context.WithCtx(ctx), u.Client, v, files, fence)
}

// FillVolume implements deploy.Uploader.
func (u Uploader) FillVolume(ctx context.Context, v *cluster.Volume, source filetree.Source, fence deploy.UploadFence) error {
	return transfer.FillVolume(u.Context.WithCtx(ctx), u.Client, v, source, fence)
}

// PatchVolume implements deploy.Uploader.
func (u Uploader) PatchVolume(ctx context.Context, v *cluster.Volume, source filetree.Source, patch filetree.Patch,
	fence deploy.UploadFence) error {
	return transfer.PatchVolume(u.Context.WithCtx(ctx), u.Client, v, source, patch, fence)
}

// ListVolume implements deploy.Uploader.
func (u Uploader) ListVolume(ctx context.Context, v *cluster.Volume, names []filetree.Name) ([]filetree.File, error) {
	return transfer.ListVolume(ctx, u.Client, v, names)
}

// PushFiles implements deploy.Uploader.
func (u Uploader) PushFiles(ctx context.Context, image string, files []filetree.Source) error {
	return u.pushArchive(ctx, image, func(w io.Writer) error { return filetree.WriteImage(w, image, files) })
}

// pushArchive pushes the image archive that write produces, through a temporary file.
func (u Uploader) pushArchive(ctx context.Context, image string, write func(io.Writer) error) error {
	file, err := os.CreateTemp("", "cluster-compose-*.tar")
	if err != nil {
		return err
	}
	defer os.Remove(file.Name())
	defer file.Close()
	if err := write(file); err != nil {
		return err
	}
	return transfer.PushImageArchive(u.Context.WithCtx(ctx), u.Client, u.Namespace, image, file.Name())
}

// NewBuilder returns the builder for a Compose project that the flags select.
func (u Uploader) NewBuilder(p *composefile.Project, warn func(text string)) *imagebuild.ComposeBuilder {
	c := u.Context
	return &imagebuild.ComposeBuilder{Project: p, Client: u.Client, Choice: c.Setting("builder", "BUILDER", ""),
		NewRunner: func() *imagebuild.Runner { return buildflags.NewRunner(c, u.Client, u.Namespace) },
		Push:      u.pushArchive, Stderr: c.App.Stderr, Printf: c.Out.Line, Warn: warn}
}
