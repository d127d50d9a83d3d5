package render

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/cluster/cluster/agent/work/internal/allocfs"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
)

// The answers to a task's lookups are cached in two files, so that it can restart without a server.

// lookupCacheFile has all answers. It is in the task's secrets directory, so a reboot removes it.
func lookupCacheFile(task string) string { return path.Join(task, "secrets", ".cluster") }

// offlineCacheFile is a copy on disk. It exists only if no answer contains a secret.
func offlineCacheFile(task string) string { return path.Join(task, "private", "lookups.json") }

// maxLookupCache limits how much of either file is read.
const maxLookupCache = 64 << 20

// cachedLookup is an element of the JSON array in either file.
type cachedLookup struct {
	Lookup cluster.Lookup
	Found  *cluster.LookupResult
}

// hasSecret reports whether the answer contains a token, or the items of a variable.
func (c cachedLookup) hasSecret() bool {
	return c.Found.Token != nil || slices.ContainsFunc(c.Found.Variables, func(v *cluster.Variable) bool { return len(v.Items) > 0 })
}

// SaveLookups caches the answers that k was rendered from. The task's next start uses them.
func SaveLookups(d allocfs.Dir, task string, k *Result) error {
	all := make([]cachedLookup, 0, len(k.results))
	for q, found := range k.results {
		if found != nil && slices.Contains(k.Lookups, q) {
			all = append(all, cachedLookup{q, found})
		}
	}
	lists.Sort(all, func(a, b cachedLookup) int {
		return cmp.Or(strings.Compare(string(a.Lookup.Kind), string(b.Lookup.Kind)), strings.Compare(a.Lookup.Namespace, b.Lookup.Namespace), strings.Compare(a.Lookup.Name, b.Lookup.Name))
	})
	text, err := json.Marshal(all)
	if err != nil {
		return err
	}
	root, err := os.OpenRoot(string(d))
	if err != nil {
		return err
	}
	defer root.Close()
	err = allocfs.ReplaceIn(root, lookupCacheFile(task), text, allocfs.Ownership{Mode: 0o600, UID: -1, GID: -1})
	if len(all) > 0 && !slices.ContainsFunc(all, cachedLookup.hasSecret) {
		return errors.Join(err, writeDurably(root, offlineCacheFile(task), text))
	}
	if removed := root.Remove(offlineCacheFile(task)); !errors.Is(removed, fs.ErrNotExist) {
		err = errors.Join(err, removed)
	}
	return err
}

// writeDurably replaces a private file so that it survives a power loss.
func writeDurably(root *os.Root, name string, text []byte) error {
	if old, err := allocfs.ReadIn(root, name, int64(len(text))); err == nil && bytes.Equal(old, text) {
		return nil
	}
	if err := allocfs.ReplaceIn(root, name, text, allocfs.Ownership{Mode: 0o600, UID: -1, GID: -1}); err != nil {
		return err
	}
	file, err := root.OpenFile(name, os.O_WRONLY|allocfs.NonBlocking, 0)
	if err != nil {
		return err
	}
	return errors.Join(file.Sync(), file.Close())
}

// CachedLookups returns the answers that SaveLookups cached since the last reboot, or nil.
func CachedLookups(d allocfs.Dir, task string) map[cluster.Lookup]*cluster.LookupResult {
	return readLookups(d, lookupCacheFile(task))
}

// OfflineLookups returns the answers that SaveLookups cached on disk, or nil.
func OfflineLookups(d allocfs.Dir, task string) map[cluster.Lookup]*cluster.LookupResult {
	return readLookups(d, offlineCacheFile(task))
}

func readLookups(d allocfs.Dir, name string) map[cluster.Lookup]*cluster.LookupResult {
	root, err := os.OpenRoot(string(d))
	if err != nil {
		return nil
	}
	defer root.Close()
	text, err := allocfs.ReadIn(root, name, maxLookupCache)
	var all []cachedLookup
	if err != nil || json.Unmarshal(text, &all) != nil {
		return nil
	}
	known := map[cluster.Lookup]*cluster.LookupResult{}
	for _, one := range all {
		if one.Found != nil {
			known[one.Lookup] = one.Found
		}
	}
	return known
}
