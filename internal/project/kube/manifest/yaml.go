// This file writes nodes as YAML.

package manifest

import (
	"bytes"
	"errors"

	"go.yaml.in/yaml/v4"
)

// YAML returns the value as a YAML document.
func (n *Node) YAML() ([]byte, error) {
	var out bytes.Buffer
	encoder := yaml.NewEncoder(&out)
	encoder.SetIndent(2)
	err := errors.Join(encoder.Encode(n.toYAML()), encoder.Close())
	return out.Bytes(), err
}

func (n *Node) toYAML() *yaml.Node {
	y := &yaml.Node{Kind: yaml.ScalarNode, Value: n.Text}
	switch n.Type {
	case Null:
		y.Value = "null"
	case String:
		y.Tag = "!!str"
	case List:
		y.Kind = yaml.SequenceNode
	case Map:
		y.Kind = yaml.MappingNode
	}
	for _, item := range n.Items {
		if n.Type == Map {
			y.Content = append(y.Content, NewString(item.Key).toYAML())
		}
		y.Content = append(y.Content, item.toYAML())
	}
	return y
}
