// This file implements `cluster kube get`.

package kubecmd

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project/kube"
	"github.com/cluster/cluster/internal/project/kube/manifest"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

func kubeGet(app *cli.App) *cli.Command {
	return newCommand(app, cli.Spec{
		Name: "get", Short: "list pods and objects", Args: "[KIND[,KIND…] [NAME…] | KIND/NAME…]", MaxArgs: -1,
		Long: "Without arguments, it lists the pods, Services and workloads. With -o json or -o yaml, it prints\n" +
			"the objects as they were applied, and the status of pods and workloads.",
		Example: "cluster kube get\ncluster kube get pods -l app=web\ncluster kube get -A deploy,pvc\ncluster kube get secret/db -o yaml",
		Flags: []cli.Flag{projectFlag("list only the objects of the project `NAME`"), selectorFlag(), cli.JSONFlag(),
			&cli.BoolFlag{Name: "all-namespaces", Aliases: []string{"A"}, Usage: "list the objects of all namespaces"},
			&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "print in `FORMAT`: name, json, yaml, or wide, which is the default table"},
			&cli.BoolFlag{Name: "watch", Aliases: []string{"w"}, Usage: "print the list again whenever it changes"},
			&cli.BoolFlag{Name: "show-labels", Usage: "add a column with the labels"},
			&cli.BoolFlag{Name: "no-headers", Usage: "do not print the names of the columns"}},
		Run: runGet,
	})
}

// item is a line of the output.
type item struct {
	kube.Ref
	namespace string
	columns   [][2]string // pairs of a heading and a value
	root      *manifest.Node
}

func runGet(c *cli.Context) error {
	format := c.String("output")
	if c.Bool("json") {
		format = "json"
	}
	if !slices.Contains([]string{"", "wide", "name", "json", "yaml"}, format) {
		return fmt.Errorf("read flag --output %q: expected name, json, yaml or wide; for single fields, pipe json into jq", cli.TruncateInput(format))
	}
	s, err := connect(c)
	if err != nil {
		return err
	}
	f, err := s.filter()
	if err != nil {
		return err
	}
	if c.NArg() == 0 {
		f.kinds = allKinds
	}
	namespaces, err := s.listedNamespaces(c.Bool("all-namespaces") || f.wants(kube.Namespace) && len(f.kinds)+len(f.refs) == 1)
	if err != nil {
		return err
	}
	items, err := s.list(namespaces, f)
	if err != nil {
		return err
	}
	for _, ref := range f.refs {
		if !slices.ContainsFunc(items, func(i item) bool { return i.Ref == ref }) {
			return errNotFound(ref, s.Namespace(cluster.DefaultNamespace))
		}
	}
	for {
		switch format {
		case "json", "yaml":
			err = s.printManifests(items, len(f.refs) == 1 && len(items) == 1, format)
		case "name":
			for _, i := range items {
				c.Out.Line("%s", i.Ref)
			}
		default:
			s.printTables(items, len(namespaces) > 1 || c.Bool("all-namespaces"))
		}
		if err != nil || !c.Bool("watch") {
			return err
		}
		for printed := items; slices.EqualFunc(items, printed, item.sameState); {
			if !timeutil.Sleep(c.Ctx(), watchInterval) {
				return c.Ctx().Err()
			}
			if items, err = s.list(namespaces, f); err != nil {
				return err
			}
		}
		c.Out.Line("%s", map[string]string{"yaml": "---"}[format])
	}
}

const watchInterval = time.Second

// sameState compares what a table shows, except for the age.
func (i item) sameState(other item) bool {
	return i.Ref == other.Ref && slices.EqualFunc(i.columns, other.columns, func(a, b [2]string) bool { return a == b || a[0] == "Age" })
}

func (s *session) list(namespaces []string, f filter) (all []item, _ error) {
	for _, namespace := range namespaces {
		found, err := s.items(namespace, f)
		if err != nil {
			return nil, err
		}
		all = append(all, found...)
	}
	return all, nil
}

func (s *session) listedNamespaces(all bool) (names []string, _ error) {
	if name := s.Namespace(cluster.DefaultNamespace); name != cluster.AllNamespaces && !all {
		return []string{name}, nil
	}
	namespaces, _, err := s.deployer.Client.Namespaces(s.Ctx(), api.Query{})
	for _, n := range namespaces {
		names = append(names, n.Name)
	}
	return names, err
}

// printTables prints one table for each kind.
func (s *session) printTables(items []item, withNamespace bool) {
	if len(items) == 0 {
		fmt.Fprintln(s.App.Stderr, "No objects found: `cluster kube get -A` lists those of all namespaces")
	}
	var kinds []kube.Kind
	for _, i := range items {
		kinds = lists.AppendUnique(kinds, i.Kind)
	}
	for n, kind := range kinds {
		rows := [][]string{nil}
		for _, i := range slices.DeleteFunc(slices.Clone(items), func(i item) bool { return i.Kind != kind }) {
			name := i.Name
			if len(kinds) > 1 {
				name = i.Ref.String()
			}
			columns := slices.Concat([][2]string{{"Name", name}}, i.columns)
			if withNamespace && kind != kube.Namespace {
				columns = slices.Insert(columns, 0, [2]string{"Namespace", i.namespace})
			}
			if s.Bool("show-labels") {
				var labels []string
				for _, label := range i.root.All("metadata", "labels") {
					labels = append(labels, label.Key+"="+label.Text)
				}
				columns = append(columns, [2]string{"Labels", termfmt.OrNone(strings.Join(labels, ","))})
			}
			var head, row []string
			for _, column := range columns {
				head, row = append(head, column[0]), append(row, column[1])
			}
			rows = append(rows, row)
			rows[0] = head
		}
		lines := s.Out.TableLines(rows)
		if s.Bool("no-headers") {
			lines = lines[1:]
		} else if n > 0 {
			s.Out.Line("")
		}
		for _, line := range lines {
			fmt.Fprintln(s.Out.Out, line)
		}
	}
}

func (s *session) printManifests(items []item, single bool, format string) error {
	list := &manifest.Node{Type: manifest.List}
	for _, i := range items {
		if i.Kind != kube.PersistentVolume && i.Kind != kube.RuntimeClass && i.Kind != kube.Namespace {
			i.root.Get("metadata").Put("namespace", manifest.NewString(i.namespace))
		}
		list.Items = append(list.Items, i.root)
	}
	root := nodeOf(map[string]any{"apiVersion": "v1", "kind": "List"})
	if root.Put("items", list); single {
		root = list.Items[0]
	}
	return s.printManifest(root, format)
}

func (s *session) printManifest(root *manifest.Node, format string) error {
	if format == "yaml" {
		text, err := root.YAML()
		if err == nil {
			_, err = s.App.Stdout.Write(text)
		}
		return err
	}
	var text bytes.Buffer
	if err := json.Indent(&text, root.JSON(), "", "    "); err != nil {
		return err
	}
	_, err := fmt.Fprintln(s.App.Stdout, text.String())
	return err
}

// nodeOf converts maps, strings and numbers.
func nodeOf(value map[string]any) *manifest.Node {
	text, _ := json.Marshal(value) // none of those types can fail
	n, _ := manifest.ParseJSON(text)
	return n
}
