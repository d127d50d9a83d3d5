// Package manifest reads Kubernetes manifests as people have them: YAML or JSON, in files and
// directories, with several documents, lists and anchors. It keeps the line of each value, and knows
// nothing about the kinds of objects.
package manifest

import (
	"bytes"
	"fmt"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/text/lazy"
)

// Document is one object of a manifest.
type Document struct {
	Root *Node  // a map with a kind
	File string // "" if it is not from a file
	// FromChart means that Helm has marked the file as its output.
	FromChart bool
}

// Position returns FILE:LINE, or "" for a document that is not from a file.
func (d Document) Position(line int) string { return position(d.File, line) }

func position(file string, line int) string {
	if file == "" || line == 0 {
		return file
	}
	return file + ":" + strconv.Itoa(line)
}

// Reader collects the objects of several files. The zero value is ready for use.
type Reader struct {
	Documents []Document
	Warnings  []string

	bytes, expandedBytes, values int
}

const maxWarnings = 100

func (r *Reader) warn(format string, args ...any) {
	if len(r.Warnings) < maxWarnings {
		r.Warnings = append(r.Warnings, fmt.Sprintf(format, args...))
	}
}

var (
	jsonStart      = lazy.Regexp(`^\s*(\[\s*)?\{\s*"`)
	helmSource     = lazy.Regexp(`(?m)^# Source: \S+/templates/`)
	templateAction = lazy.Regexp(`\{\{-?\s*(\$?\.(Values|Release|Chart)\b|include\s|template\s)`)
)

// Add reads the content of a file. After an error, the reader must not be used.
func (r *Reader) Add(file string, content []byte) error {
	p := parser{r, file}
	if r.bytes += len(content); r.bytes > MaxBytes {
		return cluster.Errorf(cluster.CodeTooLarge, "%s: the manifests exceed the limit of %d MB: apply them in parts", file, MaxBytes>>20)
	}
	text, err := cluster.Text(content)
	if err != nil {
		return p.errorf(0, "%v", err)
	}
	documents, err := p.documents(text)
	if err != nil {
		if at := templateAction().FindIndex(text); at != nil {
			return p.errorf(1+bytes.Count(text[:at[0]], []byte("\n")), "this is a template of a Helm chart: apply its chart with `%s`", helmCommand("CHART"))
		}
		return err
	}
	fromChart := helmSource().Match(text)
	for _, n := range documents {
		if err := p.addObject(n, fromChart); err != nil {
			return err
		}
	}
	return nil
}

func (p parser) documents(text []byte) ([]*Node, error) {
	if !jsonStart().Match(text) {
		return p.yamlDocuments(text)
	}
	before := *p.Reader
	documents, err := p.jsonDocuments(text)
	if err != nil { // it may be YAML in flow style
		*p.Reader = before
		if documents, yamlErr := p.yamlDocuments(text); yamlErr == nil {
			return documents, nil
		}
	}
	return documents, err
}

// addObject adds an object, or those of a list.
func (p parser) addObject(n *Node, fromChart bool) error {
	kind := n.Str("kind")
	switch {
	case n.IsEmpty():
		return nil
	case n.Type == List || strings.HasSuffix(kind, "List") && n.Get("items") != nil:
		items := n.Items
		if n.Type == Map {
			items = n.All("items")
		}
		for _, item := range items {
			if item.Type == Map && item.Get("kind") == nil && len(kind) > len("List") { // as the API returns it
				item.Put("kind", NewString(strings.TrimSuffix(kind, "List")))
				item.Put("apiVersion", NewString(n.Str("apiVersion")))
			}
			if err := p.addObject(item, fromChart); err != nil {
				return err
			}
		}
		return nil
	case kind == "" && n.Get("services") != nil:
		return p.errorf(n.Line, "this is a Compose file: deploy it with `cluster up`")
	case kind == "" && fromChart && n.Get("Pulled") != nil: // Helm's note about a chart from a registry
		return nil
	case kind == "Kustomization" && strings.HasPrefix(n.Str("apiVersion"), "kustomize.config.k8s.io/"), kind == "" && n.Get("resources") != nil:
		return p.errorf(n.Line, "this is a kustomization: apply it with `%s`", kustomizeCommand("DIRECTORY"))
	case kind == "" || n.Str("apiVersion") == "":
		return p.errorf(n.Line, "this is not a Kubernetes object, because it lacks apiVersion or kind: add them, or leave the file out")
	case len(p.Documents) == MaxObjects:
		return p.errorf(n.Line, "the manifests exceed the limit of %d objects: apply them in parts", MaxObjects)
	}
	p.Documents = append(p.Documents, Document{Root: n, File: p.file, FromChart: fromChart})
	return nil
}

func helmCommand(chart string) string {
	return "cluster kube apply -p NAME --chart " + cluster.ShellWord(chart)
}

func kustomizeCommand(dir string) string {
	return "cluster kube apply -k " + cluster.ShellWord(dir)
}
