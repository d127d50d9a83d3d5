// Package varcmd implements `cluster var`.
package varcmd

import (
	"cmp"
	_ "embed"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/specfile"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/server/api"
)

//go:embed variable.hcl
var exampleVariable string

//go:embed variable.json
var exampleVariableJSON string

// Command returns `cluster var`.
func Command(app *cli.App) *cli.Command {
	return cli.ParentCommand("var", "manage variables: secrets and configuration for tasks", varPut(app), varGet(app), varList(app), varPurge(app), varLock(app), varImport(app), varInit(app))
}

// variableFormatFlags returns the flags that select the output format of a variable.
func variableFormatFlags(formats string) []cli.Flag {
	return []cli.Flag{cli.JSONFlag(), cli.TemplateFlag(),
		&cli.StringFlag{Name: "out", Usage: "output `FORMAT`: " + formats},
		&cli.StringFlag{Name: "template", Usage: "Go `TEMPLATE` for -out go-template", Hidden: true}}
}

// outputFormat returns the selected format, or "" if none is set. -out must be go-template or one
// of formats.
func outputFormat(c *cli.Context, formats ...string) (string, error) {
	format := c.String("out")
	switch {
	case format == "go-template" && c.String("template") == "":
		return "", errors.New("read flag -out: go-template requires -template TEMPLATE")
	case format == "go-template":
		return format, c.Set("t", c.String("template"))
	case c.WantsStructured():
		return "json", nil
	case format == "" || slices.Contains(formats, format):
		return format, nil
	}
	return "", fmt.Errorf("read flag -out: unknown format %q: expected one of %s, go-template", cli.TruncateInput(format), strings.Join(formats, ", "))
}

// showVariable prints the variable in format, or in fallback if format is empty.
func showVariable(c *cli.Context, v *cluster.Variable, format, fallback string) error {
	format = cmp.Or(format, fallback)
	switch format {
	case "none":
		return nil
	case "json", "go-template":
		return c.PrintStructured(v)
	case "hcl":
		if !survivesHCL(v) {
			return cluster.Errorf(cluster.CodeInvalid, "print variable %q: it contains characters that HCL would normalize to different ones: use -out json", cli.TruncateInput(v.Path))
		}
		c.Out.Text(strings.TrimSuffix(variableHCL(v), "\n"))
		return nil
	}
	lock := ""
	if v.Lock != nil {
		lock = "held, TTL " + v.Lock.TTL
	}
	list := []cli.Pair{{Key: "Namespace", Value: v.Namespace}, {Key: "Path", Value: v.Path}, {Key: "Create Time", Value: c.Out.Timestamp(v.CreateTime)}}
	if v.ModifyTime != v.CreateTime {
		list = append(list, cli.Pair{Key: "Modify Time", Value: c.Out.Timestamp(v.ModifyTime)})
	}
	list = append(list, cli.Pair{Key: "Check Index", Value: fmt.Sprint(v.ModifyIndex)})
	if lock != "" {
		list = append(list, cli.Pair{Key: "Lock", Value: lock})
	}
	c.Out.Pairs(list)
	c.Out.Heading("Items")
	var items []cli.Pair
	for _, key := range slices.Sorted(maps.Keys(v.Items)) {
		items = append(items, cli.Pair{Key: termfmt.Printable(key), Value: v.Items[key]})
	}
	c.Out.Pairs(items)
	return nil
}

func varGet(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "get", Short: "show a variable and its items", Args: "PATH", MinArgs: 1, MaxArgs: 1,
		Long:    "With -item, only the raw value is printed.",
		Example: "cluster var get shop/db\ncluster var get -item password shop/db\ncluster var get -out json shop/db",
		Flags:   append(variableFormatFlags("table, hcl or json (default: table)"), &cli.StringFlag{Name: "item", Usage: "print only the value of item `KEY`"}),
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			format, err := outputFormat(c, "table", "hcl", "json")
			if err != nil {
				return err
			}
			v, err := getVariable(c, client, c.Args().First())
			if err != nil {
				return err
			}
			if !c.IsSet("item") {
				return showVariable(c, v, format, "table")
			}
			value, ok := v.Items[c.String("item")]
			if !ok {
				return cluster.Errorf(cluster.CodeNotFound, "get variable %q: item %q not found; the variable has %s", v.Path, cli.TruncateInput(c.String("item")), itemNames(v.Items))
			}
			c.Out.Text(strings.TrimSuffix(value, "\n"))
			return nil
		},
	})
}

// getVariable fetches a variable. A not-found error suggests a similar path.
func getVariable(c *cli.Context, client *api.Client, input string) (*cluster.Variable, error) {
	path := strings.Trim(input, "/")
	v, _, err := client.Variable(c.Ctx(), path, api.Query{})
	if cluster.CodeOf(err) != cluster.CodeNotFound {
		return v, err
	}
	hint := "`cluster var list` lists the variables"
	if list, _, err := client.Variables(c.Ctx(), api.Query{}); err == nil {
		paths := make([]string, len(list))
		for i, v := range list {
			paths[i] = v.Path
		}
		if suggestion := cli.ClosestMatch(path, paths); suggestion != "" {
			hint = fmt.Sprintf("did you mean %q?", suggestion)
		}
	}
	return nil, cluster.Errorf(cluster.CodeNotFound, "get variable %q: not found: %s", cli.TruncateInput(path), hint)
}

func varList(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "list", Short: "list variables, without their items", Args: "[PREFIX]", MaxArgs: 1, Example: "cluster var list\ncluster var list shop/\ncluster var list -out terse nomad/jobs",
		Flags: append(variableFormatFlags("table, terse or json (default: table)"),
			&cli.StringFlag{Name: "filter", Usage: "show only variables that match the filter `EXPRESSION`"},
			&cli.IntFlag{Name: "per-page", Usage: "show at most `N` results per page"},
			&cli.StringFlag{Name: "page-token", Usage: "start at the page `TOKEN` printed with the previous page"}),
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			format, err := outputFormat(c, "table", "terse", "json")
			if err != nil {
				return err
			}
			list, meta, err := client.Variables(c.Ctx(), api.Query{Prefix: c.Args().First(), Filter: c.String("filter"), PerPage: c.Int("per-page"), NextToken: c.String("page-token")})
			if err != nil {
				return err
			}
			if meta.NextToken != "" {
				defer func() { c.Out.Warn("more results are available: add -page-token %s", cli.ShellQuote(meta.NextToken)) }()
			}
			switch {
			case format == "json" || format == "go-template":
				return c.PrintStructured(list)
			case format == "terse":
				for _, v := range list {
					c.Out.Line("%s", v.Path)
				}
				return nil
			case len(list) == 0:
				c.Out.Line("No variables found")
				return nil
			}
			rows := [][]string{{"Namespace", "Path", "Last Updated"}}
			for _, v := range list {
				rows = append(rows, []string{v.Namespace, v.Path, c.Out.Timestamp(v.ModifyTime)})
			}
			c.Out.Table(rows)
			return nil
		},
	})
}

func checkIndexFlag(does string) cli.Flag {
	return &cli.Uint64Flag{Name: "check-index", Usage: does + " only if its check index (shown by var get) is `N`; 0 means that it must not exist"}
}

// checkIndexValue returns the value of -check-index, or nil if the flag is not set.
func checkIndexValue(c *cli.Context) *uint64 {
	if !c.IsSet("check-index") {
		return nil
	}
	return new(c.Uint64("check-index"))
}

func varPurge(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "purge", Short: "permanently delete a variable", Args: "PATH", MinArgs: 1, MaxArgs: 1, Example: "cluster var purge shop/db",
		Flags: []cli.Flag{checkIndexFlag("delete the variable")},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			path := strings.Trim(c.Args().First(), "/")
			if !c.IsSet("check-index") {
				if _, err := getVariable(c, client, path); cluster.CodeOf(err) == cluster.CodeNotFound {
					return err
				}
			}
			if err := client.DeleteVariable(c.Ctx(), "", path, checkIndexValue(c)); err != nil {
				return fmt.Errorf("purge variable: %w", err)
			}
			c.Out.Line("Successfully purged variable %q!", path)
			return nil
		},
	})
}

func varInit(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "init", Short: "create an example variable file", Args: "[FILE]", MaxArgs: 1, NoAgent: true, Example: "cluster var init\ncluster var init -out json db.json",
		Flags: []cli.Flag{&cli.StringFlag{Name: "out", Usage: "file `FORMAT`: hcl or json (default: hcl)"}, &cli.BoolFlag{Name: "quiet", Usage: "omit the comments"}},
		Run: func(c *cli.Context) error {
			name, text := "spec.nv.hcl", exampleVariable
			switch c.String("out") {
			case "", "hcl":
			case "json":
				name, text = "spec.nv.json", exampleVariableJSON
			default:
				return fmt.Errorf("read flag -out: unknown format %q: expected hcl or json", cli.TruncateInput(c.String("out")))
			}
			if c.Bool("quiet") {
				lines := slices.DeleteFunc(strings.SplitAfter(text, "\n"), func(line string) bool { return strings.HasPrefix(strings.TrimSpace(line), "#") })
				text = strings.ReplaceAll(strings.Join(lines, ""), "\n\n\n", "\n\n")
			}
			if c.NArg() == 1 {
				name = c.Args().First()
			}
			err := specfile.WriteNewFile(name, text)
			if errors.Is(err, fs.ErrExist) {
				return fmt.Errorf("write variable: %s already exists: specify another name, or move the file", name)
			}
			if err != nil {
				return fmt.Errorf("write variable: %w", err)
			}
			c.Out.Line("Example variable written to %s: store it with `cluster var put %s`", name, cli.ShellQuote("@"+name))
			return nil
		},
	})
}
