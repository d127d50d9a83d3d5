// This file stores namespaces.

package state

import (
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state/internal/codec"
)

// UpsertNamespace creates or changes a namespace.
type UpsertNamespace struct {
	At        int64
	RequestID string
	Namespace *cluster.Namespace
}

// DeleteNamespace deletes a namespace and its dead jobs. It is rejected if any job is not dead.
type DeleteNamespace struct {
	At        int64
	RequestID string
	Name      string
}

func (n *UpsertNamespace) kind() Kind      { return KindUpsertNamespace }
func (n *DeleteNamespace) kind() Kind      { return KindDeleteNamespace }
func (n *UpsertNamespace) at() int64       { return n.At }
func (n *DeleteNamespace) at() int64       { return n.At }
func (n *UpsertNamespace) request() string { return n.RequestID }
func (n *DeleteNamespace) request() string { return n.RequestID }

func (n *UpsertNamespace) apply(w *writer) (Result, error) {
	next := *n.Namespace
	next.CreateIndex, next.ModifyIndex = w.index, w.index
	if old, ok := w.namespaces.Get(next.Name); ok {
		next.CreateIndex = old.CreateIndex
	}
	w.namespaces.Set(next.Name, &next)
	w.markChanged(Namespaces)
	w.touched.add(NamespaceKey(next.Name))
	w.recordChange(Change{Object: &next})
	return Result{}, nil
}

func (n *DeleteNamespace) apply(w *writer) (Result, error) {
	if n.Name == cluster.DefaultNamespace {
		return Result{}, cluster.Errorf(cluster.CodeRejected, "delete namespace %q: the default namespace cannot be deleted", n.Name)
	}
	old, ok := w.namespaces.Get(n.Name)
	if !ok {
		return Result{}, cluster.Errorf(cluster.CodeNotFound, "Namespace not found")
	}
	var dead []string
	for key, number := range w.jobNumbers.From(cluster.JobKey{Namespace: n.Name}) {
		if key.Namespace != n.Name {
			break
		}
		entry := w.jobs.At(number)
		if entry.job != nil && entry.job.Status != cluster.JobStatusDead {
			return Result{}, cluster.Errorf(cluster.CodeRejected, "delete namespace %q: job %q is %s: stop it first", n.Name, key.ID, entry.job.Status)
		}
		dead = append(dead, key.ID)
	}
	for v := range w.volumesOf(n.Name) {
		return Result{}, cluster.Errorf(cluster.CodeRejected, "delete namespace %q: it has volumes, such as %q: delete them first; `cluster volume list -namespace %s` shows them", n.Name, v.Name, n.Name)
	}
	for _, id := range dead {
		if entry := w.jobForWrite(n.Name, id); entry.job != nil {
			w.purgeJob(entry)
		}
	}
	w.dropClaims(func(claim *cluster.VolumeClaim) bool { return claim.Namespace == n.Name })
	w.namespaces.Delete(n.Name)
	w.markRemoved(Namespaces)
	w.touched.add(NamespaceKey(n.Name))
	w.recordChange(Change{Object: old, Gone: true})
	return Result{}, nil
}

// version returns 2 for a namespace with rules, which older servers would drop.
func (n *UpsertNamespace) version() byte {
	if n.Namespace.HasRules() {
		return 2
	}
	return 1
}

func (n *UpsertNamespace) encode(e *codec.Encoder) {
	e.Bytes(n.RequestID)
	encodeNamespace(e, n.Namespace)
}

func (n *UpsertNamespace) decode(d *codec.Decoder) {
	n.At = d.Base
	n.RequestID = string(d.Bytes())
	n.Namespace = decodeNamespace(d)
}

func (n *DeleteNamespace) encode(e *codec.Encoder) {
	e.Bytes(n.RequestID)
	e.String(n.Name)
}

func (n *DeleteNamespace) decode(d *codec.Decoder) {
	n.At = d.Base
	n.RequestID = string(d.Bytes())
	n.Name = d.String()
}

func (sn *Snapshot) saveNamespaces(s *saver) {
	for ns := range sn.Namespaces() {
		encodeNamespace(s.item(0), ns)
	}
}

func (l *loader) loadNamespace(d *codec.Decoder) {
	ns := decodeNamespace(d)
	l.w.namespaces.Set(ns.Name, ns)
}
