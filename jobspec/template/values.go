package template

import (
	"encoding/json"
	"maps"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
)

// This file defines the values that templates see. Templates use the names of their fields and
// methods, and errors.go matches the names of the types.

// items is the result of nomadVar: {{ .password }} is an item's value, and {{ .Parent }} is the
// variable.
type items map[string]item

type item struct {
	Key, Value string
	parent     *variable
}

type variable struct {
	metadata
	Items items
}

type metadata struct {
	Namespace, Path          string
	CreateIndex, ModifyIndex uint64
	CreateTime, ModifyTime   moment
}

// moment is a time in Unix nanoseconds.
type moment int64

func (m moment) Time() time.Time { return time.Unix(0, int64(m)).UTC() }
func (m moment) String() string  { return m.Time().String() }

func metadataOf(v *cluster.Variable) metadata {
	return metadata{v.Namespace, v.Path, v.CreateIndex, v.ModifyIndex, moment(v.CreateTime), moment(v.ModifyTime)}
}

func (m metadata) String() string { return m.Path }

func itemsOf(v *cluster.Variable) items {
	parent := &variable{metadata: metadataOf(v), Items: make(items, len(v.Items))}
	for key, value := range v.Items {
		parent.Items[key] = item{key, value, parent}
	}
	return parent.Items
}

func (i item) String() string               { return i.Value }
func (i item) Parent() *variable            { return i.parent }
func (i item) Metadata() metadata           { return i.parent.metadata }
func (i item) MarshalJSON() ([]byte, error) { return json.Marshal(i.Value) }
func (i item) MarshalYAML() (any, error)    { return i.Value, nil }

// Keys returns the sorted item names. Values and Tuples use the same order.
func (v items) Keys() []string { return slices.Sorted(maps.Keys(v)) }

func (v items) Values() []string {
	values := make([]string, 0, len(v))
	for _, key := range v.Keys() {
		values = append(values, v[key].Value)
	}
	return values
}

type tuple struct{ K, V string }

func (v items) Tuples() []tuple {
	tuples := make([]tuple, 0, len(v))
	for _, key := range v.Keys() {
		tuples = append(tuples, tuple{key, v[key].Value})
	}
	return tuples
}

func (v items) ItemsMap() map[string]any {
	m := make(map[string]any, len(v))
	for key, i := range v {
		m[key] = i.Value
	}
	return m
}

func (v items) Parent() *variable {
	for _, i := range v {
		return i.parent
	}
	return nil
}

func (v items) Metadata() *metadata {
	if p := v.Parent(); p != nil {
		return &p.metadata
	}
	return nil
}

// secret presents a variable like a Vault secret.
type secret struct {
	Data          map[string]any
	LeaseID       string
	LeaseDuration int
	Renewable     bool
}

// certificate is the result of pkiCert.
type certificate struct {
	Cert, Key, CA string
	CAChain       []string
}

// pair is an entry of a Consul-style key-value store.
type pair struct {
	Path                     string // the full key
	Key                      string // without the requested prefix
	Value                    string
	CreateIndex, ModifyIndex uint64
}

type tags []string

func (t tags) Contains(tag string) bool { return slices.Contains(t, tag) }

// instance is a service instance. As in consul-template, Node is the node's name for service, and
// its ID for nomadService.
type instance struct {
	ID          string
	Name        string
	Node        string
	NodeID      string
	NodeAddress string
	NodeMeta    map[string]string
	Datacenter  string
	Namespace   string
	Address     string
	Port        int
	Tags        tags
	Status      string // passing or critical
	JobID       string
	AllocID     string
}

// service is a service's name with the tags of all its instances.
type service struct {
	Name string
	Tags tags
}

type node struct {
	ID, Node, Address, Datacenter string
	Meta                          map[string]string
}

// nodeView is the result of the node function.
type nodeView struct{ Node *node }
