// This file implements dynamic node metadata.

package work

import (
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"path/filepath"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/atomicfile"
)

func metaFile(dir string) string { return filepath.Join(dir, "meta.json") }

// readMeta combines the configured node metadata with the dynamic metadata set through the API.
func readMeta(c Config) (cluster.NodeMeta, error) {
	var dynamic map[string]*string
	err := atomicfile.ReadJSON(metaFile(c.Dir), &dynamic)
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return cluster.NewNodeMeta(c.Meta, dynamic), err
}

// serveMeta reads or updates the dynamic node metadata.
func (n *Node) serveMeta(w http.ResponseWriter, r *http.Request) error {
	n.metaMu.Lock()
	defer n.metaMu.Unlock()
	if r.Method == http.MethodGet {
		return writeJSON(w, r, n.meta)
	}
	var req cluster.NodeMetaRequest
	if err := readJSON(r, &req); err != nil {
		return err
	}
	next, err := n.meta.With(req.Meta)
	if err != nil {
		return err
	}
	err = atomicfile.WriteJSON(metaFile(n.config.Dir), next.Dynamic, atomicfile.SyncAll)
	if err != nil {
		return fmt.Errorf("write node metadata: %w", err)
	}
	n.meta = next
	n.updateSelf(func(self *cluster.Node) (*cluster.Node, bool) {
		changed := *self
		changed.Meta = next.Meta
		changed.ComputedClass = changed.ComputeClass()
		return &changed, true
	})
	return writeJSON(w, r, next)
}
