package template

import (
	"encoding/json"
	"maps"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
)

// The names of these types' fields and methods are those that templates use.

// items are what nomadVar gives: {{ .password }} is the text of one, {{ .Parent }} the variable.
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

// moment is a time in unix nanoseconds.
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

// Keys are the names of the items, in order. Values and Tuples have the same order.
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

// secret is a variable as templates for Vault see it.
type secret struct {
	Data          map[string]any
	LeaseID       string
	LeaseDuration int
	Renewable     bool
}

// certificate is what pkiCert gives.
type certificate struct {
	Cert, Key, CA string
	CAChain       []string
}

// pair is one key of a key-value store.
type pair struct {
	Path                     string // the whole key
	Key                      string // without the beginning that was asked for
	Value                    string
	CreateIndex, ModifyIndex uint64
}

type tags []string

func (t tags) Contains(tag string) bool { return slices.Contains(t, tag) }

// instance is one place where a service answers. Node is its node's name for service, and its ID for nomadService, as in their origins.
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

// service is a service by name, with the tags of all its instances.
type service struct {
	Name string
	Tags tags
}

type node struct {
	ID, Node, Address, Datacenter string
	Meta                          map[string]string
}

// nodeView is what the function node gives.
type nodeView struct{ Node *node }
