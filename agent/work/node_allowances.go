// This file stores what the node allows the containers of each namespace, beyond its configuration.

package work

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"path/filepath"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/atomicfile"
	"github.com/cluster/cluster/internal/files/fstree"
	"github.com/cluster/cluster/internal/policy/containerpolicy"
)

// allowances holds the allowances by namespace.
type allowances map[string]containerpolicy.Allowance

// maxAllowances limits a node's allowances, in bytes, because every registration contains them.
const maxAllowances = 64 << 10

func allowancesFile(dir string) string { return filepath.Join(dir, "allowances.json") }

// loadAllowances publishes the stored allowances.
func (n *Node) loadAllowances() {
	var all allowances
	err := atomicfile.ReadJSON(allowancesFile(n.config.Dir), &all)
	if err == nil {
		n.publishAllowances(all)
	} else if !errors.Is(err, fs.ErrNotExist) {
		n.log.Error("cannot read the node's allowances, so tasks that need them cannot start; run `cluster node allow` again", "err", err)
	}
}

func (n *Node) publishAllowances(all allowances) {
	n.allowances = all
	n.updateSelf(func(self *cluster.Node) (*cluster.Node, bool) {
		changed := *self
		changed.Attributes = maps.Clone(self.Attributes)
		maps.DeleteFunc(changed.Attributes, func(key, _ string) bool { return strings.HasPrefix(key, cluster.AttributeAllowance) })
		for namespace, a := range all {
			changed.Attributes[cluster.AttributeAllowance+namespace] = a.Encode()
		}
		changed.ComputedClass = changed.ComputeClass()
		return &changed, !maps.Equal(changed.Attributes, self.Attributes)
	})
}

// serveAllowance adds or removes permissions of a namespace, and responds with those that it then has.
func (n *Node) serveAllowance(w http.ResponseWriter, r *http.Request) error {
	adds, namespace := r.Method != http.MethodDelete, r.PathValue("namespace")
	permissions, err := n.readPermissions(r.URL.Query()["permission"], adds)
	if err != nil {
		return err
	}
	n.allowancesMu.Lock()
	defer n.allowancesMu.Unlock()
	all := allowances{}
	maps.Copy(all, n.allowances)
	if adds {
		all[namespace] = all[namespace].With(permissions...)
	} else {
		all[namespace] = all[namespace].Without(permissions...)
	}
	if len(all[namespace]) == 0 || !adds && len(permissions) == 0 {
		delete(all, namespace)
	}
	text, err := json.Marshal(all)
	if len(text) > maxAllowances {
		return cluster.Errorf(cluster.CodeTooLarge, "its allowances would exceed %d KB: remove some, or allow a parent directory", maxAllowances>>10)
	}
	if err == nil {
		err = atomicfile.Write(allowancesFile(n.config.Dir), text, atomicfile.SyncAll)
	}
	if err != nil {
		return fmt.Errorf("write the node's allowances: %w", err)
	}
	n.publishAllowances(all)
	return writeJSON(w, r, append(containerpolicy.Allowance{}, all[namespace]...))
}

// readPermissions parses permissions. If they are to be added, it checks them and sets their targets.
func (n *Node) readPermissions(texts []string, adds bool) (all []containerpolicy.Permission, _ error) {
	if adds && len(texts) == 0 {
		return nil, cluster.Errorf(cluster.CodeInvalid, "nothing to allow: specify ?permission=KIND=VALUE")
	}
	for _, text := range texts {
		p, err := containerpolicy.ParsePermission(text)
		if err != nil {
			return nil, cluster.Errorf(cluster.CodeInvalid, "%w", err)
		}
		if adds {
			if err := n.Self().CheckAllowable(text); err != nil {
				return nil, err
			}
		}
		if adds && p.IsPath() {
			if p.Target, err = fstree.EvalSymlinks(p.Value); err != nil {
				return nil, cluster.Errorf(cluster.CodeRejected, "resolve %s: %w", p.Value, err)
			}
		}
		all = append(all, p)
	}
	return all, nil
}
