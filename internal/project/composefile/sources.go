// This file reads the YAML of a project for the positions of its keys and for its literal values.

package composefile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	"go.yaml.in/yaml/v4"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/policy/backupaction"
	"github.com/cluster/cluster/internal/project/projectdir"
	"github.com/cluster/cluster/internal/text/sops"
)

// MaxValues limits the keys and values of a file, counting those of an alias at each use.
const MaxValues = 100_000

// maxDepth limits how far extends is followed in search of a key.
const maxDepth = 16

// document is a YAML document of a project.
type document struct {
	file string
	root *yaml.Node
}

// sources are the documents of a project: its files in order, each after those that it includes, and
// the files that only extends refers to.
type sources struct {
	merged []document
	byFile map[string][]document
	// environments has the variables that each file sees, if the project has stored items.
	environments map[string]types.Mapping
}

// readSources reads the files, and those that they refer to by a path without variables.
func readSources(files []string) (*sources, error) {
	s := &sources{byFile: map[string][]document{}}
	for _, file := range files {
		file, err := filepath.Abs(file)
		if err == nil {
			err = s.read(file, true)
		}
		if err != nil {
			return nil, err
		}
	}
	return s, nil
}

func (s *sources) read(file string, merged bool) error {
	if _, seen := s.byFile[file]; seen {
		return nil
	}
	s.byFile[file] = nil
	text, err := projectdir.ReadFile(file)
	if err != nil {
		return err
	}
	if sops.IsFile(text) {
		return errors.New(encryptedText(displayName(file)))
	}
	for decoder := yaml.NewDecoder(bytes.NewReader(text)); ; {
		var top yaml.Node
		if err := decoder.Decode(&top); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return fmt.Errorf("%s: %w", displayName(file), err)
		}
		if len(top.Content) == 0 {
			continue
		}
		d := document{file, top.Content[0]}
		if expandedSize(d.root, map[*yaml.Node]int{}) > MaxValues {
			return cluster.Errorf(cluster.CodeTooLarge, "%s exceeds the limit of %d keys and values once its aliases are expanded, or an alias refers to itself", displayName(file), MaxValues)
		}
		s.byFile[file] = append(s.byFile[file], d)
		if err := s.readReferences(d, merged); err != nil {
			return err
		}
		if merged {
			s.merged = append(s.merged, d)
		}
	}
}

// expandedSize returns the number of nodes with aliases expanded, up to a little more than MaxValues.
func expandedSize(n *yaml.Node, known map[*yaml.Node]int) int {
	if size, found := known[target(n)]; found {
		return size
	}
	n = target(n)
	known[n] = MaxValues + 1 // if it contains itself
	size := 1
	for _, item := range n.Content {
		size = min(size+expandedSize(item, known), MaxValues+1)
	}
	known[n] = size
	return size
}

// readReferences reads the files that include and extends name. The library reports missing ones.
func (s *sources) readReferences(d document, merged bool) error {
	read := func(name *yaml.Node, merged bool) error {
		if name == nil || name.Value == "" {
			return nil
		}
		if err := s.read(d.resolve(name.Value), merged); !errors.Is(err, os.ErrNotExist) {
			return err
		}
		return nil
	}
	for _, entry := range items(lookup(d.root, "include")) {
		if entry.Kind == yaml.MappingNode {
			entry = lookup(entry, "path")
		}
		for _, name := range append(items(entry), entry) {
			if err := read(name, merged); err != nil {
				return err
			}
		}
	}
	for _, service := range items(lookup(d.root, "services")) {
		if err := read(lookup(service, "extends", "file"), false); err != nil {
			return err
		}
	}
	return nil
}

func (d document) resolve(name string) string {
	if filepath.IsAbs(name) {
		return name
	}
	return filepath.Join(filepath.Dir(d.file), name)
}

func target(n *yaml.Node) *yaml.Node {
	if n != nil && n.Kind == yaml.AliasNode {
		return n.Alias
	}
	return n
}

// items returns a copy of the items of a list, or of the keys and values of a mapping.
func items(n *yaml.Node) []*yaml.Node {
	if n = target(n); n == nil {
		return nil
	}
	return slices.Clone(n.Content)
}

// lookup returns the value at a path of keys, or nil.
func lookup(n *yaml.Node, path ...string) *yaml.Node {
	for _, name := range path {
		_, n = child(n, name, map[*yaml.Node]bool{})
	}
	return target(n)
}

// child returns a mapping's key and value, also from merged mappings, or the first item of a list
// that contains the text.
func child(n *yaml.Node, name string, visited map[*yaml.Node]bool) (key, value *yaml.Node) {
	if n = target(n); n == nil || visited[n] {
		return nil, nil
	}
	visited[n] = true
	if n.Kind == yaml.SequenceNode {
		for _, item := range n.Content {
			if slices.ContainsFunc(append(items(item), item), func(part *yaml.Node) bool { return strings.Contains(part.Value, name) }) {
				return item, item
			}
		}
		return nil, nil
	}
	var merged []*yaml.Node
	for i := 0; i+1 < len(n.Content); i += 2 {
		switch key, value := n.Content[i], n.Content[i+1]; {
		case key.Value == name:
			return key, value
		case key.Value == "<<" && target(value).Kind == yaml.SequenceNode:
			merged = items(value)
		case key.Value == "<<":
			merged = []*yaml.Node{value}
		}
	}
	for _, other := range merged {
		if key, value = child(other, name, visited); key != nil {
			return key, value
		}
	}
	return nil, nil
}

// position is where a part of a key's path is written.
type position struct {
	file  string
	line  int
	depth int // how many of the path's elements were found
}

// locate returns the position of a key or of its nearest parent, in the last document that has it.
func (s *sources) locate(documents []document, key []string, level int) (best position) {
	for _, d := range documents {
		at, n := position{file: d.file}, d.root
		for _, name := range key {
			found, value := child(n, name, map[*yaml.Node]bool{})
			if found == nil {
				break
			}
			at.line, at.depth, n = found.Line, at.depth+1, value
		}
		if len(key) > 2 && at.depth >= 2 && at.depth < len(key) && level < maxDepth {
			if inherited := s.locateInBase(d, key, level+1); inherited.depth > at.depth {
				at = inherited
			}
		}
		if at.depth > 0 && at.depth >= best.depth {
			best = at
		}
	}
	return best
}

// locateInBase looks for a service's key in the service that it extends.
func (s *sources) locateInBase(d document, key []string, level int) position {
	base, documents := lookup(d.root, key[0], key[1], "extends"), []document{d}
	if file := lookup(base, "file"); file != nil {
		documents = s.byFile[d.resolve(file.Value)]
	}
	if base != nil && base.Kind == yaml.MappingNode {
		base = lookup(base, "service")
	}
	if base == nil {
		return position{}
	}
	return s.locate(documents, append([]string{key[0], base.Value}, key[2:]...), level)
}

// Locate returns "FILE:LINE" for a key, such as services, web, ports, and the part of the key that is
// written there.
func (p *Project) Locate(key []string) string { return p.sources.describe(key) }

func (s *sources) describe(key []string) string {
	at := s.locate(s.merged, key, 0)
	if at.depth == 0 {
		return displayName(s.merged[len(s.merged)-1].file)
	}
	return displayName(at.file) + ":" + strconv.Itoa(at.line)
}

// displayName returns a file's path relative to the working directory, if that is shorter.
func displayName(file string) string {
	if filepath.Base(file) == stdinName {
		return "<stdin>"
	}
	if dir, err := os.Getwd(); err == nil {
		if short, err := filepath.Rel(dir, file); err == nil && len(short) < len(file) {
			return short
		}
	}
	return file
}

var (
	keyInError        = regexp.MustCompile(`\b(?:services|networks|volumes|secrets|configs)(?:\.[\w-]+)+`)
	serviceInError    = regexp.MustCompile(`service "([\w.-]+)"`)
	unknownKeyInError = regexp.MustCompile(`dditional propert\w+ '([^']+)'`)
)

// explain prefixes an error of the library with the position of the key that it names, if any.
func (s *sources) explain(err error) error {
	text := err.Error()
	var key []string
	if found := keyInError.FindString(text); found != "" {
		key = strings.Split(found, ".")
	} else if found := serviceInError.FindStringSubmatch(text); found != nil {
		key = []string{"services", found[1]}
	}
	if found := unknownKeyInError.FindStringSubmatch(text); found != nil {
		key = append(key, found[1])
	}
	if len(key) == 0 || len(s.merged) == 0 {
		return err
	}
	if rest, found := strings.CutPrefix(text, "validating "); found {
		_, text, _ = strings.Cut(rest, ": ")
	}
	text = strings.Replace(text, " false schema", ": unknown key: check its spelling and indentation", 1)
	return fmt.Errorf("%s: %s", s.describe(key), strings.TrimSpace(text))
}

var unsetVariable = regexp.MustCompile(`^The "(\w+)" variable is not set`)

// explainWarning rewords the library's warning of an unset variable, with the position of its first use.
func (s *sources) explainWarning(text string) string {
	found := unsetVariable.FindStringSubmatch(text)
	if found == nil {
		return text
	}
	text = fmt.Sprintf("the variable %s is not set, so it is empty: set it in .env or the environment", found[1])
	use := regexp.MustCompile(`\$\{?` + found[1] + `\b`)
	var find func(n *yaml.Node) int
	find = func(n *yaml.Node) (line int) {
		if n.Kind == yaml.ScalarNode && use.MatchString(n.Value) {
			return n.Line
		}
		for i := 0; i < len(n.Content) && line == 0; i++ {
			line = find(n.Content[i])
		}
		return line
	}
	for _, d := range s.merged {
		if line := find(d.root); line > 0 {
			return fmt.Sprintf("%s:%d: %s", displayName(d.file), line, text)
		}
	}
	return text
}

// literals returns the texts for compose.Input.Literals. A file that was not read here contributes
// none, so its values are treated as secrets.
func (s *sources) literals() map[string]bool {
	all := map[string]bool{}
	var walk func(n *yaml.Node)
	walk = func(n *yaml.Node) {
		for i, item := range n.Content {
			walk(item)
			text, ok := literal(target(item))
			if ok {
				all[text] = true
			}
			if n.Kind != yaml.MappingNode || i%2 == 0 {
				continue
			}
			name := n.Content[i-1].Value
			if ok {
				all[name+"="+text] = true
			}
			var words types.ShellCommand
			isCommand := name == "command" || name == "entrypoint" || slices.Contains(backupaction.All, name)
			if isCommand && words.DecodeMapstructure(target(item).Value) == nil {
				for _, word := range words {
					if text, ok := unescape(word); ok {
						all[text] = true
					}
				}
			}
		}
	}
	for _, documents := range s.byFile {
		for _, d := range documents {
			walk(d.root)
		}
	}
	return all
}

// literal returns the text of a scalar as Compose reads it, unless it contains a variable.
func literal(n *yaml.Node) (string, bool) {
	var value any
	if n.Kind != yaml.ScalarNode || n.Decode(&value) != nil {
		return "", false
	}
	return unescape(fmt.Sprint(value))
}

var variableStart = regexp.MustCompile(`\$[{A-Za-z_]`)

// unescape replaces $$ with $, and reports whether the text is free of variables.
func unescape(text string) (string, bool) {
	parts := strings.Split(text, "$$")
	return strings.Join(parts, "$"), !slices.ContainsFunc(parts, variableStart.MatchString)
}
