// This file implements the build cache of each namespace.

package builder

import (
	"cmp"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/driver/image"
	"github.com/cluster/cluster/internal/files/atomicfile"
)

// The kinds of cache entries, which are the subdirectories of a namespace.
const keysDir, layersDir, filesDir, mountsDir, resultsDir = "keys", "layers", "files", "mounts", "results"

var entryKinds = []string{keysDir, layersDir, filesDir, mountsDir, resultsDir}

// The names within a layer or a cache mount.
const contentName, sizeName = "content", "size"

// cache holds what builds can reuse. An entry's modification time is its last use. Entries that a
// running build has used are never removed. It is safe for concurrent use.
type cache struct {
	dir        string
	log        *slog.Logger
	mountLocks image.Locks
	collecting sync.Mutex // held during garbage collection

	mu        sync.Mutex
	builds    []*namespaceCache // those that are running
	started   int               // the number of builds so far
	recovered bool              // damage from a power loss has been ruled out
	lastGC    time.Time
	startedGC int // started at lastGC
}

// namespaceCache is one build's access to the cache of its namespace.
type namespaceCache struct {
	*cache
	dir  string
	used map[string]bool // the paths of the entries that it has used; guarded by mu
	root *os.Root        // of dir
	// borrowed has the used layers from which only files were read; guarded by mu.
	borrowed map[string]bool
	// inLayers has the path in dir of each digest that hasFile has found in a layer.
	inLayers map[string]string
	copy     []byte // the buffer of addFile
}

// cacheVersion changes when the same key would give another result.
const cacheVersion = 2

// cacheKey returns a key for values that have a JSON form.
func cacheKey(values ...any) string {
	sum := sha256.New()
	if err := json.NewEncoder(sum).Encode([]any{cacheVersion, values}); err != nil {
		panic(err) // the types are ours
	}
	return hex.EncodeToString(sum.Sum(nil))
}

// open starts a build's use of the cache. The caller must call close.
func (c *cache) open(namespace string) (*namespaceCache, error) {
	if !filepath.IsLocal(namespace) || strings.Contains(namespace, "/") {
		return nil, fmt.Errorf("invalid namespace %q", namespace)
	}
	n := &namespaceCache{cache: c, dir: filepath.Join(c.dir, "cache", namespace), used: map[string]bool{}, borrowed: map[string]bool{}, inLayers: map[string]string{}}
	c.mu.Lock()
	defer c.mu.Unlock()
	err := cmp.Or(c.markUnsyncedLocked(), os.MkdirAll(filepath.Join(c.dir, "trash"), 0o700)) // before the disk is full
	for _, kind := range entryKinds {
		err = cmp.Or(err, os.MkdirAll(filepath.Join(n.dir, kind), 0o700))
	}
	if err == nil {
		n.root, err = os.OpenRoot(n.dir)
	}
	if err != nil {
		return nil, err
	}
	c.builds, c.started = append(c.builds, n), c.started+1
	return n, nil
}

func (n *namespaceCache) close() {
	n.root.Close()
	n.mu.Lock()
	defer n.mu.Unlock()
	n.builds = slices.DeleteFunc(n.builds, func(other *namespaceCache) bool { return other == n })
}

func (n *namespaceCache) path(kind, name string) string { return filepath.Join(n.dir, kind, name) }

// keep returns the path of an entry, which need not exist yet, and keeps it until the build ends.
func (n *namespaceCache) keep(kind, name string) string {
	entry := n.path(kind, name)
	n.mu.Lock()
	defer n.mu.Unlock()
	n.used[entry] = true
	return entry
}

// touch reports whether an entry exists, and keeps it until the build ends.
func (n *namespaceCache) touch(entry string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.used[entry] = true
	delete(n.borrowed, entry)
	now := time.Now()
	return os.Chtimes(entry, now, now) == nil
}

// get decodes the record with a key, and reports whether there is one.
func (n *namespaceCache) get(key string, into any) bool {
	if !n.touch(n.path(keysDir, key)) {
		return false
	}
	text, err := os.ReadFile(n.path(keysDir, key))
	return err == nil && json.Unmarshal(text, into) == nil
}

// put replaces the record with a key.
func (n *namespaceCache) put(key string, value any) error {
	text, err := json.Marshal(value)
	if err != nil {
		return err
	}
	temp := n.keep(keysDir, rand.Text())
	return atomicfile.WriteVia(n.keep(keysDir, key), temp, text, atomicfile.NoSync)
}

// step returns the result of the step with a key, if the cache still has its layer.
func (n *namespaceCache) step(key string) (r stepResult, ok bool) {
	ok = n.get(key, &r) && (r.ID == "" || n.touch(n.path(layersDir, r.ID)))
	return r, ok
}

func (n *namespaceCache) layerDir(id string) string {
	return filepath.Join(n.path(layersDir, id), contentName)
}

// addLayer moves a directory of the given size into the cache, and returns the layer's ID.
func (n *namespaceCache) addLayer(dir string, size int64) (id string, err error) {
	id = rand.Text()
	if err := os.Mkdir(n.keep(layersDir, id), 0o700); err != nil {
		return "", err
	}
	if err := os.WriteFile(filepath.Join(n.path(layersDir, id), sizeName), strconv.AppendInt(nil, size, 10), 0o600); err != nil {
		return "", err
	}
	return id, os.Rename(dir, n.layerDir(id))
}
