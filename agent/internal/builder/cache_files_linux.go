// This file caches the content of context files and downloads, so that each is sent only once.

package builder

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/cluster/cluster/internal/build/buildcontext"
)

// minMovedSize is the size from which a file is much larger than the record that says which layer has it.
const minMovedSize = 64 << 10

// fileInLayer is the cache record of content that is kept only in a layer.
type fileInLayer struct {
	Layer string
	Path  []byte // in the image; it need not be UTF-8
}

// hasFile reports whether the cache has the content, and keeps it until the build ends.
func (n *namespaceCache) hasFile(digest string) bool {
	if digest == "" {
		return false
	}
	if n.inLayers[digest] != "" || n.touch(n.path(filesDir, digest)) {
		return true
	}
	var r fileInLayer
	key := cacheKey("file", digest)
	if _, err := os.Lstat(n.path(keysDir, key)); err != nil || !n.get(key, &r) || !n.borrow(n.path(layersDir, r.Layer)) {
		return false
	}
	n.inLayers[digest] = r.path()
	return true
}

// borrow is like touch, but the entry does not become part of the build's result, so pruning can remove it.
func (n *namespaceCache) borrow(entry string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if !n.used[entry] {
		n.used[entry], n.borrowed[entry] = true, true
	}
	_, err := os.Lstat(entry)
	return err == nil
}

func (r fileInLayer) path() string {
	return filepath.Join(layersDir, r.Layer, contentName, string(r.Path))
}

// openFile opens the content of a file, after hasFile or addFile. It works in a chroot.
func (n *namespaceCache) openFile(f buildcontext.File) (io.ReadCloser, error) {
	return n.root.Open(cmp.Or(n.inLayers[f.Digest], filesDir+"/"+f.Digest))
}

// addFile stores content under its digest. It writes it to tempDir first. Calls must not overlap.
func (n *namespaceCache) addFile(tempDir string, content io.Reader) (digest string, size int64, err error) {
	file, err := os.OpenFile(filepath.Join(tempDir, "incoming"), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return "", 0, err
	}
	if n.copy == nil {
		n.copy = make([]byte, 256<<10)
	}
	sum := sha256.New()
	size, err = io.CopyBuffer(io.MultiWriter(file, sum), content, n.copy)
	if err = cmp.Or(err, file.Close()); err != nil {
		return "", 0, err
	}
	digest = hex.EncodeToString(sum.Sum(nil))
	return digest, size, os.Rename(file.Name(), n.keep(filesDir, digest))
}

// moveFilesToLayer drops the cache's own copies of the files that a layer has, given as digests by path. A copy
// that another running build has used stays until garbage collection.
func (n *namespaceCache) moveFilesToLayer(layerID string, digests map[string]string) error {
	for name, digest := range digests {
		r := fileInLayer{layerID, []byte(name)}
		if err := n.put(cacheKey("file", digest), r); err != nil {
			return err
		}
		n.inLayers[digest] = r.path()
		entry := n.path(filesDir, digest)
		n.mu.Lock()
		if !slices.ContainsFunc(n.builds, func(b *namespaceCache) bool { return b != n && b.used[entry] }) {
			os.Remove(entry) // it is missing if it came from another layer
		}
		n.mu.Unlock()
	}
	return nil
}
