package template

import (
	"encoding/json"
	"maps"
	"net/netip"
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

	ServiceMeta            map[string]string
	Weights                weights
	NodeTaggedAddresses    map[string]string
	ServiceTaggedAddresses map[string]serviceAddress
}

type weights struct{ Passing, Warning int }

type serviceAddress struct {
	Address string
	Port    int
}

// instanceOf returns a registration as templates see it, without the details of its node.
func instanceOf(s *cluster.ServiceRegistration) *instance {
	i := &instance{
		ID: s.ID, Name: s.ServiceName, Node: s.NodeID.String(), NodeID: s.NodeID.String(), Datacenter: s.Datacenter, Namespace: s.Namespace,
		Address: s.Address, Port: s.Port, Tags: slices.Sorted(slices.Values(s.Tags)), Status: "critical", JobID: s.JobID, AllocID: s.AllocID.String(),
		ServiceMeta: make(map[string]string, len(s.Meta)+1), Weights: weights{1, 1},
	}
	maps.Copy(i.ServiceMeta, s.Meta)
	i.ServiceMeta["external-source"] = "nomad" // Nomad adds it in Consul, and templates filter by it
	if s.Passing {
		i.Status = "passing"
	}
	if s.Weights != nil {
		i.Weights = weights(*s.Weights)
	}
	if family := familySuffix(s.Address); family != "" {
		at := serviceAddress{s.Address, s.Port}
		i.ServiceTaggedAddresses = map[string]serviceAddress{"lan" + family: at, "wan" + family: at}
	}
	return i
}

// setNode fills in the details of the instance's node.
func (i *instance) setNode(n *node) {
	i.Node, i.NodeAddress, i.NodeMeta = n.Node, n.Address, n.Meta
	i.NodeTaggedAddresses = map[string]string{}
	for _, network := range []string{"lan", "wan"} {
		i.NodeTaggedAddresses[network], i.NodeTaggedAddresses[network+familySuffix(n.Address)] = n.Address, n.Address
	}
}

// familySuffix returns the suffix of Consul's address tags, or "" if address is not an IP address.
func familySuffix(address string) string {
	switch ip, err := netip.ParseAddr(address); {
	case err != nil:
		return ""
	case ip.Is4():
		return "_ipv4"
	}
	return "_ipv6"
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
