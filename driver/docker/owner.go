// This file resolves a container's user and makes it the owner of the task's files.

package docker

import (
	"archive/tar"
	"context"
	"errors"
	"io"
	"io/fs"
	"strconv"
	"strings"

	"github.com/moby/moby/client"
	"github.com/moby/sys/user"

	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/container/userdb"
)

// maxUserFile limits how much of an image's /etc/passwd or /etc/group is read.
const maxUserFile = 1 << 20

// setOwner makes the container's user the owner of the task's files.
func (d *Driver) setOwner(ctx context.Context, containerID string, t driver.Task) error {
	if t.SetOwner == nil {
		return nil
	}
	uid, gid, err := d.containerUser(ctx, containerID)
	if err != nil { // the engine reports an unknown user when it starts the container
		d.log.Warn("cannot find the container's user; the task's files keep their owner", "task", t.ID, "err", err)
		return nil
	}
	return t.SetOwner(uid, gid)
}

// containerUser returns the user and group that a created container will run as.
func (d *Driver) containerUser(ctx context.Context, containerID string) (uid, gid int, err error) {
	details, err := d.inspect(ctx, containerID)
	if err != nil {
		return 0, 0, err
	}
	return resolveUser(details.Config.User, func(name string) (string, error) { return d.readContainerFile(ctx, containerID, name) })
}

// ImageUser resolves "user" or "user:group", as names or numbers, in the files of an image.
// open opens a regular file of the image by a path that contains no links.
func ImageUser(user string, image Files, open func(name string) (fs.File, error)) (uid, gid int, err error) {
	return resolveUser(user, func(name string) (string, error) {
		name, _, err := newImageFiles(image).resolve(name, nil)
		if err != nil {
			return "", err
		}
		file, err := open(name)
		if err != nil {
			return "", err
		}
		defer file.Close()
		text, err := io.ReadAll(io.LimitReader(file, maxUserFile))
		return string(text), err
	})
}

var errUnknownOwner = driver.Invalidf("the user or group does not exist in the image")

// resolveUser resolves a container's user as the engine does. read returns a file of the container.
func resolveUser(spec string, read func(name string) (string, error)) (uid, gid int, err error) {
	if spec == "" {
		return 0, 0, nil
	}
	name, group, grouped := strings.Cut(spec, ":")
	passwd, err := read("/etc/passwd")
	if err != nil && !isNotFound(err) && !errors.Is(err, fs.ErrNotExist) {
		return 0, 0, err
	}
	entry, found := findEntry(passwd, name)
	if uid, err = strconv.Atoi(name); err != nil {
		if !found {
			return 0, 0, errUnknownOwner
		}
		uid = entry.Uid
	}
	if !grouped {
		return uid, entry.Gid, nil // as in Docker, an unknown user gets root's group
	}
	if gid, err = strconv.Atoi(group); err == nil {
		return uid, gid, nil
	}
	groups, err := read("/etc/group")
	if err != nil {
		return 0, 0, err
	}
	if gid, found = userdb.GroupID(groups, group); !found {
		return uid, 0, errUnknownOwner
	}
	return uid, gid, nil
}

// readContainerFile returns the contents of a small file in a container.
func (d *Driver) readContainerFile(ctx context.Context, containerID, path string) (text string, err error) {
	err = d.engine.call(ctx, func(ctx context.Context) error {
		resp, err := d.engine.api().CopyFromContainer(ctx, containerID, client.CopyFromContainerOptions{SourcePath: path})
		if err != nil {
			return err
		}
		defer resp.Content.Close()
		archive := tar.NewReader(resp.Content)
		if _, err := archive.Next(); err != nil {
			return err
		}
		raw, err := io.ReadAll(io.LimitReader(archive, maxUserFile))
		text = string(raw)
		return err
	})
	return text, err
}

// findEntry returns the passwd entry with that name, even a numeric one, or else with that UID.
func findEntry(passwd, name string) (user.User, bool) {
	for _, u := range userdb.Users(passwd) {
		if u.Name == name {
			return u, true
		}
	}
	return userdb.FindUser(passwd, name)
}
