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
func (f *Fetcher) Chown(a cluster.Artifact, into Place) error {
	if !a.Chown {
		return nil
	}
	src, err := parse(a)
	if err == nil {
		err = chown(src, a, into)
	}
	if err != nil {
		return src.hide(fmt.Errorf("change the owner of artifact %s: %w", src, err))
	}
	return nil
}

func chown(src source, a cluster.Artifact, into Place) error {
	root, err := os.OpenRoot(into.Root)
	if err != nil {
		return err
	}
	defer root.Close()
	p, err := newPlacement(root, src, a, into)
	if err != nil {
		return err
	}
	text, err := root.ReadFile(p.record)
	if errors.Is(err, fs.ErrNotExist) { // an earlier release recorded it under another name
		return nil
	}
	var record placed
	if err == nil {
		err = json.Unmarshal(text, &record)
	}
	owner := fmt.Sprintf("%d:%d", p.uid, p.gid)
	if err != nil || record.Owner == owner {
		return err
	}
	give := func(name string, _ fs.FileMode) error { return root.Lchown(name, p.uid, p.gid) }
	for _, name := range record.Names {
		if err := walk(root, name, give); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	for dir := p.to; strings.Count(dir, "/") > 1; dir = path.Dir(dir) { // those below TASK/local and the like
		if err := give(dir, 0); err != nil {
			return err
		}
	}
	record.Owner = owner
	if text, err = json.Marshal(record); err != nil {
		return err
	}
	return root.WriteFile(p.record, text, 0o600)
}
