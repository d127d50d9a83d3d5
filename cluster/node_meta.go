package cluster

import (
	"maps"
	"strings"
)

// NodeMeta is a node's user-defined metadata, which constraints and templates refer to as
// ${meta.KEY}.
type NodeMeta struct {
	Meta    map[string]string  // the effective values
	Dynamic map[string]*string // set at run time; nil hides a static value
	Static  map[string]string  // from the agent configuration
}

// NodeMetaRequest updates a node's dynamic metadata. A nil value removes a key, and other keys are
// unchanged.
type NodeMetaRequest struct {
	NodeID string
	Meta   map[string]*string
}

// maxNodeMeta limits a node's dynamic metadata, in bytes, because every registration contains all
// of it.
const maxNodeMeta = 64 << 10

// NewNodeMeta merges a node's static and dynamic metadata.
func NewNodeMeta(static map[string]string, dynamic map[string]*string) NodeMeta {
	m := NodeMeta{Meta: map[string]string{}, Dynamic: map[string]*string{}, Static: map[string]string{}}
	maps.Copy(m.Static, static)
	maps.Copy(m.Dynamic, dynamic)
	maps.Copy(m.Meta, static)
	for key, value := range dynamic {
		if value == nil {
			delete(m.Meta, key)
			continue
		}
		m.Meta[key] = *value
	}
	return m
}

// With returns the metadata after a change. A nil value is kept only if it hides a static one.
func (m NodeMeta) With(change map[string]*string) (NodeMeta, error) {
	dynamic, size := maps.Clone(m.Dynamic), 0
	for key, value := range change {
		if key == "" || strings.ContainsAny(key, "={}\x00") || strings.TrimSpace(key) != key {
			return m, Errorf(CodeInvalid, "set node metadata: invalid key %s: it must be usable in constraints as ${meta.KEY}", quote(key))
		}
		if dynamic[key] = value; value == nil {
			if _, hides := m.Static[key]; !hides {
				delete(dynamic, key)
			}
		}
	}
	for key, value := range dynamic {
		size += len(key)
		if value != nil {
			size += len(*value)
		}
	}
	if size > maxNodeMeta {
		return m, Errorf(CodeTooLarge, "set node metadata: %d KB exceeds the limit of %d KB", size>>10, maxNodeMeta>>10)
	}
	return NewNodeMeta(m.Static, dynamic), nil
}
