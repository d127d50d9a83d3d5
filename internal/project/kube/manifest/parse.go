// This file parses YAML and JSON into nodes, within the limits.

package manifest

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"go.yaml.in/yaml/v4"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/text/lazy"
)

// The limits of everything that one Reader reads. Bytes and values count aliases at each use.
const (
	MaxBytes   = 32 << 20
	MaxValues  = 1_000_000
	MaxDepth   = 100
	MaxObjects = 5_000
)

// parser parses one file.
type parser struct {
	*Reader
	file string
}

func (p parser) errorf(line int, format string, args ...any) error {
	return cluster.Errorf(cluster.CodeInvalid, "%s: %s", position(p.file, line), fmt.Sprintf(format, args...))
}

// count accounts for a value and its text.
func (p parser) count(line, depth int, text string) error {
	p.values++
	p.expandedBytes += len(text)
	switch {
	case depth > MaxDepth:
		return p.errorf(line, "values are nested more than %d levels deep, or an alias refers to itself", MaxDepth)
	case p.values > MaxValues || p.expandedBytes > MaxBytes:
		return p.errorf(line, "the manifests exceed the limit of %d values or %d MB once their aliases are expanded: apply them in parts", MaxValues, MaxBytes>>20)
	}
	return nil
}

// add adds an entry to a map, whose entries are indexed in seen. As in kubectl, a repeated key wins.
func (p parser) add(m, entry *Node, seen map[string]int) {
	if i, repeated := seen[entry.Key]; repeated {
		p.warn("%s: the key %.60q is repeated, and its last value counts: remove one", position(p.file, entry.Line), entry.Key)
		m.Items[i] = entry
		return
	}
	seen[entry.Key], m.Items = len(m.Items), append(m.Items, entry)
}

// unknownAnchor matches the part of an error that can quote a password.
var unknownAnchor = lazy.Regexp(`unknown anchor '.*' referenced`)

func (p parser) yamlDocuments(text []byte) (documents []*Node, _ error) {
	for decoder := yaml.NewDecoder(bytes.NewReader(text)); ; {
		var top yaml.Node
		if err := decoder.Decode(&top); errors.Is(err, io.EOF) {
			return documents, nil
		} else if err != nil {
			return nil, p.errorf(0, "%s", unknownAnchor().ReplaceAllString(err.Error(), "unknown anchor; quote a value that starts with *"))
		}
		for _, root := range top.Content {
			n, err := p.fromYAML(root, 0)
			if err != nil {
				return nil, err
			}
			documents = append(documents, n)
		}
	}
}

func (p parser) fromYAML(y *yaml.Node, depth int) (*Node, error) {
	if err := p.count(y.Line, depth, y.Value); err != nil {
		return nil, err
	}
	n := &Node{Line: y.Line}
	switch y.Kind {
	case yaml.AliasNode:
		return p.fromYAML(y.Alias, depth+1)
	case yaml.MappingNode:
		n.Type = Map
		return n, p.fillMap(n, y, depth)
	case yaml.SequenceNode:
		n.Type = List
		for _, child := range y.Content {
			item, err := p.fromYAML(child, depth+1)
			if err != nil {
				return nil, err
			}
			n.Items = append(n.Items, item)
		}
		return n, nil
	}
	if y.Anchor != "" && y.Value == "" && y.Style == 0 {
		p.warn("%s: the value is empty, because & starts an anchor: quote a value that starts with &", position(p.file, y.Line))
	}
	switch y.ShortTag() {
	case "!!null":
	case "!!int", "!!float", "!!bool":
		if n.Type, n.Text = Literal, y.Value; y.Style != 0 { // an explicit tag allows any text
			n.Type = String
		}
	case "!!str", "!!timestamp", "!!binary", "!!merge":
		n.Type, n.Text = String, y.Value
	default:
		return nil, p.errorf(y.Line, "tags are not supported: quote a value that starts with !")
	}
	return n, nil
}

func (p parser) fillMap(m *Node, y *yaml.Node, depth int) error {
	seen := map[string]int{}
	var merged []*Node
	for i := 0; i+1 < len(y.Content); i += 2 {
		key, err := p.fromYAML(y.Content[i], depth+1)
		if err != nil {
			return err
		}
		value, err := p.fromYAML(y.Content[i+1], depth+1)
		switch isMerge := y.Content[i].ShortTag() == "!!merge"; {
		case err != nil:
			return err
		case key.Type == Map || key.Type == List:
			return p.errorf(key.Line, "a key must be text: quote a value that starts with {")
		case isMerge && value.Type == List:
			merged = append(merged, value.Items...)
		case isMerge:
			merged = append(merged, value)
		default:
			value.Key, value.Line = key.Text, key.Line
			p.add(m, value, seen)
		}
	}
	for _, other := range merged {
		if other.Type != Map {
			return p.errorf(other.Line, "<< can merge only maps")
		}
		for _, entry := range other.Items {
			if _, overridden := seen[entry.Key]; !overridden {
				p.add(m, entry, seen)
			}
		}
	}
	return nil
}

// jsonParser reads JSON, whose escapes and tabs are not all valid in YAML.
type jsonParser struct {
	parser
	decoder      *json.Decoder
	text         []byte
	offset, line int // of the last token
}

func (p parser) jsonDocuments(text []byte) (documents []*Node, _ error) {
	j := &jsonParser{parser: p, decoder: json.NewDecoder(bytes.NewReader(text)), text: text, line: 1}
	j.decoder.UseNumber()
	for len(bytes.TrimSpace(text[j.offset:])) > 0 {
		n, err := j.value(0)
		if err != nil {
			return nil, err
		}
		documents = append(documents, n)
	}
	return documents, nil
}

func (j *jsonParser) token() (json.Token, error) {
	token, err := j.decoder.Token()
	end := int(j.decoder.InputOffset())
	j.line, j.offset = j.line+bytes.Count(j.text[j.offset:end], []byte("\n")), end
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	if err != nil {
		return nil, j.errorf(j.line, "invalid JSON: %v", err)
	}
	return token, nil
}

func (j *jsonParser) value(depth int) (*Node, error) {
	token, err := j.token()
	if err != nil {
		return nil, err
	}
	n := &Node{Line: j.line}
	switch token := token.(type) {
	case string:
		n.Type, n.Text = String, token
	case json.Number, bool:
		n.Type, n.Text = Literal, fmt.Sprint(token)
	case json.Delim:
		if n.Type = List; token == '{' {
			n.Type = Map
		}
	}
	if err := j.count(n.Line, depth, n.Text); err != nil || n.Type != List && n.Type != Map {
		return n, err
	}
	for seen := map[string]int{}; j.decoder.More(); {
		item, err := j.value(depth + 1)
		if err != nil {
			return nil, err
		}
		if n.Type == List {
			n.Items = append(n.Items, item)
			continue
		}
		value, err := j.value(depth + 1)
		if err != nil {
			return nil, err
		}
		value.Key, value.Line = item.Text, item.Line
		j.add(n, value, seen)
	}
	_, err = j.token()
	return n, err
}

// ParseJSON is the inverse of Node.JSON.
func ParseJSON(text []byte) (*Node, error) {
	documents, err := parser{new(Reader), "JSON"}.jsonDocuments(text)
	if err != nil {
		return nil, err
	}
	if len(documents) != 1 {
		return nil, fmt.Errorf("found %d JSON values instead of one", len(documents))
	}
	return documents[0], nil
}
