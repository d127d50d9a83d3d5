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

func (c *UpsertNamespace) kind() Kind      { return KindUpsertNamespace }
func (c *DeleteNamespace) kind() Kind      { return KindDeleteNamespace }
func (c *UpsertNamespace) at() int64       { return c.At }
func (c *DeleteNamespace) at() int64       { return c.At }
func (c *UpsertNamespace) request() string { return c.RequestID }
func (c *DeleteNamespace) request() string { return c.RequestID }

func (c *UpsertNamespace) apply(w *writer) (Result, error) {
	next := *c.Namespace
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

func (c *DeleteNamespace) apply(w *writer) (Result, error) {
	if c.Name == cluster.DefaultNamespace {
		return Result{}, cluster.Errorf(cluster.CodeRejected, "delete namespace %q: the default namespace cannot be deleted", c.Name)
	}
	old, ok := w.namespaces.Get(c.Name)
	if !ok {
		return Result{}, cluster.Errorf(cluster.CodeNotFound, "Namespace not found")
	}
	var dead []string
	for key, number := range w.jobNumbers.From(cluster.JobKey{Namespace: c.Name}) {
		if key.Namespace != c.Name {
			break
		}
		entry := w.jobs.At(number)
		if entry.job != nil && entry.job.Status != cluster.JobStatusDead {
			return Result{}, cluster.Errorf(cluster.CodeRejected, "delete namespace %q: job %q is %s: stop it first", c.Name, key.ID, entry.job.Status)
		}
		dead = append(dead, key.ID)
	}
	for v := range w.volumesOf(c.Name) {
		return Result{}, cluster.Errorf(cluster.CodeRejected, "delete namespace %q: it has volumes, such as %q: delete them first; `cluster volume list -namespace %s` shows them", c.Name, v.Name, c.Name)
	}
	for _, id := range dead {
		if entry := w.jobForWrite(c.Name, id); entry.job != nil {
			w.purgeJob(entry)
		}
	}
	w.dropClaims(func(claim *cluster.VolumeClaim) bool { return claim.Namespace == c.Name })
	w.namespaces.Delete(c.Name)
	w.markRemoved(Namespaces)
	w.touched.add(NamespaceKey(c.Name))
	w.recordChange(Change{Object: old, Gone: true})
	return Result{}, nil
}

// version returns 2 for a namespace with rules, which older servers would drop.
func (c *UpsertNamespace) version() byte {
	if c.Namespace.HasRules() {
		return 2
	}
	return 1
}

func (c *UpsertNamespace) encode(e *codec.Encoder) {
	e.Bytes(c.RequestID)
	encodeNamespace(e, c.Namespace)
}

func (c *UpsertNamespace) decode(d *codec.Decoder) {
	c.At = d.Base
	c.RequestID = string(d.Bytes())
	c.Namespace = decodeNamespace(d)
}

func (c *DeleteNamespace) encode(e *codec.Encoder) {
	e.Bytes(c.RequestID)
	e.String(c.Name)
}

func (c *DeleteNamespace) decode(d *codec.Decoder) {
	c.At = d.Base
	c.RequestID = string(d.Bytes())
	c.Name = d.String()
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
