// This file defines the values of a manifest.

package manifest

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/cluster/cluster/internal/lists"
)

// Type is the type of a Node.
type Type uint8

// The types of nodes.
const (
	Null    Type = iota
	String       // text
	Literal      // a number or a boolean, as it was written
	List
	Map
)

// Node is a YAML or JSON value, with its aliases and merge keys expanded. Methods that only read
// accept a nil Node, which stands for a missing value.
type Node struct {
	Type  Type
	Key   string  // in the parent, if that is a map
	Text  string  // of a String or Literal
	Items []*Node // of a List or Map
	Line  int     // of its key, or else of the value; 0 if it is not from a file
}

// Get returns the value at a path of map keys, or nil.
func (n *Node) Get(path ...string) *Node {
	for _, key := range path {
		i := n.index(key)
		if i < 0 {
			return nil
		}
		n = n.Items[i]
	}
	return n
}

func (n *Node) index(key string) int {
	if n == nil || n.Type != Map {
		return -1
	}
	return slices.IndexFunc(n.Items, func(item *Node) bool { return item.Key == key })
}

// Str returns the text of the scalar at a path, or "".
func (n *Node) Str(path ...string) string {
	if n = n.Get(path...); n == nil {
		return ""
	}
	return n.Text
}

// All returns the items of the list or map at a path.
func (n *Node) All(path ...string) []*Node {
	if n = n.Get(path...); n == nil {
		return nil
	}
	return n.Items
}

// Strings returns the entries of the map at a path.
func (n *Node) Strings(path ...string) map[string]string {
	entries := map[string]string{}
	for _, item := range n.All(path...) {
		entries[item.Key] = item.Text
	}
	return entries
}

// IsEmpty reports whether the value is missing, null, "", or a list or map without items.
func (n *Node) IsEmpty() bool { return n == nil || n.Text == "" && len(n.Items) == 0 }

// Put adds or replaces an entry of a map.
func (n *Node) Put(key string, value *Node) {
	value.Key = key
	if i := n.index(key); i >= 0 {
		n.Items[i] = value
	} else {
		n.Items = append(n.Items, value)
	}
}

// Delete removes entries of a map. n can be nil.
func (n *Node) Delete(keys ...string) {
	if n != nil && n.Type == Map {
		n.Items = slices.DeleteFunc(n.Items, func(item *Node) bool { return slices.Contains(keys, item.Key) })
	}
}

// Clone returns a deep copy.
func (n *Node) Clone() *Node {
	clone := *n
	clone.Items = nil
	for _, item := range n.Items {
		clone.Items = append(clone.Items, item.Clone())
	}
	return &clone
}

// NewString returns a String node.
func NewString(text string) *Node { return &Node{Type: String, Text: text} }

// JSON returns the value with sorted keys, so that equal values have equal texts. A literal that JSON
// lacks, such as 0644, becomes a string.
func (n *Node) JSON() []byte { return n.appendJSON(nil) }

func (n *Node) appendJSON(out []byte) []byte {
	switch {
	case n == nil || n.Type == Null:
		return append(out, "null"...)
	case n.Type == Literal && json.Valid([]byte(n.Text)):
		return append(out, n.Text...)
	case n.Type == String || n.Type == Literal:
		return appendQuoted(out, n.Text)
	}
	items, brackets := n.Items, "[]"
	if n.Type == Map {
		items, brackets = lists.Sorted(slices.Values(items), func(a, b *Node) int { return strings.Compare(a.Key, b.Key) }), "{}"
	}
	out = append(out, brackets[0])
	for i, item := range items {
		if i > 0 {
			out = append(out, ',')
		}
		if n.Type == Map {
			out = append(appendQuoted(out, item.Key), ':')
		}
		out = item.appendJSON(out)
	}
	return append(out, brackets[1])
}

func appendQuoted(out []byte, text string) []byte {
	quoted, _ := json.Marshal(text) // a string cannot fail
	return append(out, quoted...)
}
