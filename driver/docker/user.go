// This file checks that a container's user and group exist in its image.

package docker

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/moby/moby/client"
	"github.com/moby/sys/user"
)

// checkUser returns why the engine would not find the container's user or group, or "" if it would
// or that is unknown. The engine looks up names in the image, and accepts any numeric ID.
func (d *Driver) checkUser(ctx context.Context, id string, image *imageFiles, hidden []string) (reason string, err error) {
	found, err := d.inspect(ctx, id)
	if err != nil || found.Config == nil {
		return "", err
	}
	mountPoints, err := image.resolveMountPoints(hidden)
	if err != nil {
		return "", ctx.Err() // do not reject the task if the check itself fails
	}
	name, group, _ := strings.Cut(found.Config.User, ":")
	for _, one := range []struct{ kind, name, file string }{{"user", name, "/etc/passwd"}, {"group", group, "/etc/group"}} {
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

// hasEntry reports whether a container's passwd or group file has an entry for name.
func (d *Driver) hasEntry(ctx context.Context, id, file, name string) (has bool, err error) {
	const limit = 1 << 20 // bytes to read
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
		// The engine accepts malformed entries, which userdb skips. Both files start with the name.
		entries, err := user.ParseGroupFilter(archive, func(g user.Group) bool { return g.Name == name })
		has = len(entries) > 0
		return err
	})
	return has, err
}
