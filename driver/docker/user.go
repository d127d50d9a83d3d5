package docker

import (
	"archive/tar"
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/moby/moby/client"
)

// checkUser says why the engine would not find the user, or the group, that a container is to run as; "" if it would or that cannot be told.
// The engine looks for names in the files of the image, and takes any number.
func (d *Driver) checkUser(ctx context.Context, id string, image *imageFiles, hidden []string) (reason string, err error) {
	found, err := d.inspect(ctx, id)
	if err != nil || found.Config == nil {
		return "", err
	}
	mountPoints, err := image.resolveMountPoints(hidden)
	if err != nil {
		return "", ctx.Err() // an engine that does not tell is no reason to refuse a task
	}
	user, group, _ := strings.Cut(found.Config.User, ":")
	for _, one := range []struct{ kind, name, file string }{{"user", user, "/etc/passwd"}, {"group", group, "/etc/group"}} {
		if _, err := strconv.Atoi(one.name); one.name == "" || err == nil {
			continue
		}
		file, mode, err := image.resolve(one.file, mountPoints)
		has := false
		if err == nil && mode.IsRegular() {
			has, err = d.hasEntry(ctx, id, file, one.name)
		}
		switch {
		case err != nil && !isNotFound(err), mode.IsDir():
			return "", ctx.Err()
		case !has:
			return fmt.Sprintf("%s %q not found in its %s", one.kind, one.name, one.file), nil
		}
	}
	return "", nil
}

// hasEntry reports whether a line of the container's file begins with the name and a colon.
func (d *Driver) hasEntry(ctx context.Context, id, file, name string) (has bool, err error) {
	const limit = 1 << 20 // bytes that are looked at
	err = d.engine.call(ctx, func(ctx context.Context) error {
		found, err := d.engine.api().CopyFromContainer(ctx, id, client.CopyFromContainerOptions{SourcePath: file})
		if err != nil {
			return err
		}
		defer found.Content.Close()
		archive := tar.NewReader(found.Content)
		header, err := archive.Next()
		if err == nil && header.Size > limit {
			err = errors.New("the file is too large")
		}
		if err != nil {
			return fmt.Errorf("read %s: %w", file, err)
		}
		lines := bufio.NewScanner(io.LimitReader(archive, limit))
		lines.Buffer(nil, limit+1)
		for lines.Scan() && !has {
			has = strings.HasPrefix(strings.TrimSpace(lines.Text()), name+":")
		}
		return lines.Err()
	})
	return has, err
}
