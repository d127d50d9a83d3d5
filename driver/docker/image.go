// This file pulls images through Docker Engine.

package docker

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/jsonstream"
	"github.com/moby/moby/client"

	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/image"
	"github.com/cluster/cluster/driver/internal/cause"
)

// parseImage parses the image option of a task.
func parseImage(task, text string) (reference.Named, error) {
	ref, err := image.Parse(text)
	if err == nil && strings.HasPrefix(ref.String(), standbyDomain) {
		err = errors.New("the names of standby images are reserved: use the image's name in its registry")
	}
	if err != nil {
		return nil, driver.Invalidf(`config of task %q: option "image": %w`, task, err)
	}
	return ref, nil
}

// pullForTask is pull with a task's credentials and timeout. login is its namespace's, or nil.
func (d *Driver) pullForTask(ctx context.Context, c taskConfig, ref reference.Named, login *image.Credentials, strict bool, notice func(string)) (err error) {
	access := image.Access{Credentials: login}
	if login != nil {
		info, err := d.engineInfo(ctx)
		if err != nil {
			return pullError(ref, err)
		}
		if access.Registries = registriesFor(reference.Domain(ref), info.Info.RegistryConfig); hasMirrors(access.Registries, ref) {
			driver.Warn(notice, "pulling without the namespace's registry login, which Docker Engine would send to its mirrors: "+
				"remove registry-mirrors from daemon.json, or use the built-in runtime")
			access.Credentials = nil
		}
	}
	if access.Credentials == nil {
		if access.Credentials, err = d.config.Options.credentials(ctx, c, ref, notice); err != nil {
			return err
		}
	}
	limit, _ := parseDuration(c.ImagePullTimeout)
	if limit == 0 {
		limit, _ = parseDuration(d.config.Options.ImagePullTimeout)
	}
	if limit > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, limit, fmt.Errorf("exceeded image_pull_timeout of %v", limit))
		defer cancel()
	}
	err = access.TryAnonymously(ctx, ref, func(credentials *image.Credentials) error {
		auth, err := encodeAuth(credentials)
		if err != nil {
			return err
		}
		return d.pull(ctx, ref, auth, strict, notice)
	})
	if image.IsLoginRejected(err) {
		return pullError(ref, err)
	}
	return err
}

// pull pulls an image. If strict is true, only the registry may resolve its name.
func (d *Driver) pull(ctx context.Context, ref reference.Named, auth string, strict bool, notice func(string)) error {
	return d.pulls.Do(ctx, ref, fmt.Sprint(strict, auth), notice, func(ctx context.Context, progress func(string)) error {
		err := d.engine.call(ctx, func(context.Context) error { return nil }) // check that the engine is available
		if err == nil {
			err = d.fetchImage(ctx, ref, auth, strict, progress)
		}
		if ctx.Err() != nil && err != nil {
			err = context.Cause(ctx)
		}
		return pullError(ref, d.engine.classifyError(err))
	})
}

func (e *engine) pullImage(ctx context.Context, ref reference.Named, auth string, progress func(string)) error {
	stream, err := e.api().ImagePull(ctx, ref.String(), client.ImagePullOptions{RegistryAuth: auth})
	if err != nil {
		return err
	}
	defer stream.Close()
	var all image.Progress
	for m, err := range stream.JSONMessages(ctx) {
		if err != nil {
			return err
		}
		if m.Error != nil {
			return m.Error
		}
		trackProgress(&all, m)
		progress(all.String())
	}
	return nil
}

// trackProgress records a layer progress message from the engine.
func trackProgress(all *image.Progress, m jsonstream.Message) {
	if m.ID == "" || m.Status == "" || strings.HasPrefix(m.Status, "Pulling from") {
		return
	}
	switch m.Status {
	case "Downloading":
		if m.Progress != nil {
			all.Layer(m.ID, m.Progress.Current, m.Progress.Total, false)
		}
	case "Download complete", "Verifying Checksum", "Extracting":
		all.Layer(m.ID, -1, 0, false)
	case "Pull complete", "Already exists":
		all.Layer(m.ID, -1, 0, true)
	default:
		all.Layer(m.ID, 0, 0, false)
	}
}

func pullError(ref reference.Named, err error) error {
	if errors.Is(err, errUnavailable) || errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return cause.Image(fmt.Errorf("pull image %q: %w", reference.FamiliarString(ref), err))
	}
	return image.PullError(ref, err)
}
