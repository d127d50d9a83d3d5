// This file changes the owner of an artifact after it has been fetched.

package artifact

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// Chown gives a fetched artifact with `chown = true` to into.UID and into.GID. It is for users that
// are only known after the fetch, such as those of an image. It does nothing if it already gave the
// same download to the same user, so later changes by the task stay.
func (f *Fetcher) Chown(a cluster.Artifact, into Destination) error {
	if !a.Chown {
		return nil
	}
	src, err := parseSource(a)
	if err == nil {
		err = chown(src, a, into)
	}
	if err != nil {
		return src.redact(fmt.Errorf("change the owner of artifact %s: %w", src, err))
	}
	return nil
}

func chown(src source, a cluster.Artifact, into Destination) error {
	root, err := os.OpenRoot(into.Root)
	if err != nil {
		return err
	}
	defer root.Close()
	p, err := newInstaller(root, src, a, into)
	if err != nil {
		return err
	}
	text, err := root.ReadFile(p.manifestPath)
	if errors.Is(err, fs.ErrNotExist) { // an earlier release recorded it under another name
		return nil
	}
	var installed manifest
	if err == nil {
		err = json.Unmarshal(text, &installed)
	}
	owner := fmt.Sprintf("%d:%d", p.uid, p.gid)
	if err != nil || installed.Owner == owner {
		return err
	}
	chownEntry := func(name string, _ fs.FileMode) error { return root.Lchown(name, p.uid, p.gid) }
	for _, name := range installed.Names {
		if err := walk(root, name, chownEntry); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	for dir := p.dest; strings.Count(dir, "/") > 1; dir = path.Dir(dir) { // the directories below TASK/local and its siblings
		if err := chownEntry(dir, 0); err != nil {
			return err
		}
	}
	installed.Owner = owner
	if text, err = json.Marshal(installed); err != nil {
		return err
	}
	return root.WriteFile(p.manifestPath, text, 0o600)
}
