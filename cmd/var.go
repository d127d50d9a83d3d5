// This file implements `cluster var get`, `list`, `purge` and `init`.

package cmd

import (
	_ "embed"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/termfmt"
	"github.com/cluster/cluster/server/api"
	"github.com/urfave/cli/v2"
)

//go:embed templates/variable.hcl
var exampleVariable string

//go:embed templates/variable.json
var exampleVariableJSON string

func (app *application) varCommand() *cli.Command {
	return parentCommand("var", "manage variables: secrets and configuration for tasks", app.varPut(), app.varGet(), app.varList(), app.varPurge(), app.varLock(), app.varImport(), app.varInit())
}

// variableFormatFlags returns the flags that select the output format of a variable.
func variableFormatFlags(formats string) []cli.Flag {
	return []cli.Flag{jsonFlag(), templateFlag(),
		&cli.StringFlag{Name: "out", Usage: "output `FORMAT`: " + formats},
		&cli.StringFlag{Name: "template", Usage: "Go `TEMPLATE` for -out go-template", Hidden: true}}
}

// outputFormat returns the selected format, or "" if none is set. -out must be go-template or one
// of formats.
func (c *cmdContext) outputFormat(formats ...string) (string, error) {
	format := c.String("out")
	switch {
	case format == "go-template" && c.String("template") == "":
		return "", errors.New("read flag -out: go-template requires -template TEMPLATE")
	case format == "go-template":
		return format, c.Set("t", c.String("template"))
	case c.wantsStructured():
		return "json", nil
	case format == "" || slices.Contains(formats, format):
		return format, nil
	}
	return "", fmt.Errorf("read flag -out: unknown format %q: expected one of %s, go-template", truncateInput(format), strings.Join(formats, ", "))
}

// showVariable prints the variable in format, or in fallback if format is empty.
func (c *cmdContext) showVariable(v *cluster.Variable, format, fallback string) error {
	if format == "" {
		format = fallback
	}
	switch format {
	case "none":
		return nil
	case "json", "go-template":
		return c.printStructured(v)
	case "hcl":
		if !survivesHCL(v) {
			return cluster.Errorf(cluster.CodeInvalid, "print variable %q: it contains characters that HCL would normalize to different ones: use -out json", truncateInput(v.Path))
		}
		c.out.Text(strings.TrimSuffix(variableHCL(v), "\n"))
		return nil
	}
	lock := ""
	if v.Lock != nil {
		lock = "held, TTL " + v.Lock.TTL
	}
	list := []pair{{"Namespace", v.Namespace}, {"Path", v.Path}, {"Create Time", c.out.Timestamp(v.CreateTime)}}
	if v.ModifyTime != v.CreateTime {
		list = append(list, pair{"Modify Time", c.out.Timestamp(v.ModifyTime)})
	}
	list = append(list, pair{"Check Index", fmt.Sprint(v.ModifyIndex)})
	if lock != "" {
		list = append(list, pair{"Lock", lock})
	}
	c.out.pairs(list)
	c.out.Heading("Items")
	var items []pair
	for _, key := range slices.Sorted(maps.Keys(v.Items)) {
		items = append(items, pair{termfmt.Printable(key), v.Items[key]})
	}
	c.out.pairs(items)
	return nil
}

func (app *application) varGet() *cli.Command {
	return app.newCommand(commandSpec{
		name: "get", short: "show a variable and its items", args: "PATH", minArgs: 1, maxArgs: 1,
		long:    "With -item, only the raw value is printed.",
		example: "cluster var get shop/db\ncluster var get -item password shop/db\ncluster var get -out json shop/db",
		flags:   append(variableFormatFlags("table, hcl or json (default: table)"), &cli.StringFlag{Name: "item", Usage: "print only the value of item `KEY`"}),
		run: func(c *cmdContext) error {
			format, err := c.outputFormat("table", "hcl", "json")
			if err != nil {
				return err
			}
			client, err := c.client()
			if err != nil {
				return err
			}
			v, err := c.getVariable(client, c.Args().First())
			if err != nil {
				return err
			}
			if !c.IsSet("item") {
				return c.showVariable(v, format, "table")
			}
			value, ok := v.Items[c.String("item")]
			if !ok {
				return cluster.Errorf(cluster.CodeNotFound, "get variable %q: item %q not found; the variable has %s", v.Path, truncateInput(c.String("item")), itemNames(v.Items))
			}
			c.out.Text(strings.TrimSuffix(value, "\n"))
			return nil
		},
	})
}

// getVariable fetches a variable. A not-found error suggests a similar path.
func (c *cmdContext) getVariable(client *api.Client, input string) (*cluster.Variable, error) {
	path := strings.Trim(input, "/")
	v, _, err := client.Variable(c.ctx(), path, api.Query{})
	if cluster.CodeOf(err) != cluster.CodeNotFound {
		return v, err
	}
	hint := "`cluster var list` lists the variables"
	if list, _, err := client.Variables(c.ctx(), api.Query{}); err == nil {
		paths := make([]string, len(list))
		for i, v := range list {
			paths[i] = v.Path
		}
		if suggestion := closestMatch(path, paths); suggestion != "" {
			hint = fmt.Sprintf("did you mean %q?", suggestion)
		}
	}
	return nil, cluster.Errorf(cluster.CodeNotFound, "get variable %q: not found: %s", truncateInput(path), hint)
}

func (app *application) varList() *cli.Command {
	return app.newCommand(commandSpec{
		name: "list", short: "list variables, without their items", args: "[PREFIX]", maxArgs: 1, example: "cluster var list\ncluster var list shop/\ncluster var list -out terse nomad/jobs",
		flags: append(variableFormatFlags("table, terse or json (default: table)"),
			&cli.StringFlag{Name: "filter", Usage: "show only variables that match the filter `EXPRESSION`"},
			&cli.IntFlag{Name: "per-page", Usage: "show at most `N` results per page"},
			&cli.StringFlag{Name: "page-token", Usage: "start at the page `TOKEN` printed with the previous page"}),
		run: func(c *cmdContext) error {
			format, err := c.outputFormat("table", "terse", "json")
			if err != nil {
				return err
			}
			client, err := c.client()
			if err != nil {
				return err
			}
			list, meta, err := client.Variables(c.ctx(), api.Query{Prefix: c.Args().First(), Filter: c.String("filter"), PerPage: c.Int("per-page"), NextToken: c.String("page-token")})
			if err != nil {
				return err
			}
			if meta.NextToken != "" {
				defer func() { c.out.Warn("more results are available: add -page-token %s", shellQuote(meta.NextToken)) }()
			}
			switch {
			case format == "json" || format == "go-template":
				return c.printStructured(list)
			case format == "terse":
				for _, v := range list {
					c.out.Line("%s", v.Path)
				}
				return nil
			case len(list) == 0:
				c.out.Line("No variables found")
				return nil
			}
			rows := [][]string{{"Namespace", "Path", "Last Updated"}}
			for _, v := range list {
				rows = append(rows, []string{v.Namespace, v.Path, c.out.Timestamp(v.ModifyTime)})
			}
			c.out.Table(rows)
			return nil
		},
	})
}

func checkIndexFlag(does string) cli.Flag {
	return &cli.Uint64Flag{Name: "check-index", Usage: does + " only if its check index (shown by var get) is `N`; 0 means that it must not exist"}
}

// checkIndexValue returns the value of -check-index, or nil if the flag is not set.
func (c *cmdContext) checkIndexValue() *uint64 {
	if !c.IsSet("check-index") {
		return nil
	}
	return new(c.Uint64("check-index"))
}

func (app *application) varPurge() *cli.Command {
	return app.newCommand(commandSpec{
		name: "purge", short: "permanently delete a variable", args: "PATH", minArgs: 1, maxArgs: 1, example: "cluster var purge shop/db",
		flags: []cli.Flag{checkIndexFlag("delete the variable")},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			path := strings.Trim(c.Args().First(), "/")
			if !c.IsSet("check-index") {
				if _, err := c.getVariable(client, path); cluster.CodeOf(err) == cluster.CodeNotFound {
					return err
				}
			}
			if err := client.DeleteVariable(c.ctx(), "", path, c.checkIndexValue()); err != nil {
				return fmt.Errorf("purge variable: %w", err)
			}
			c.out.Line("Successfully purged variable %q!", path)
			return nil
		},
	})
}

func (app *application) varInit() *cli.Command {
	return app.newCommand(commandSpec{
		name: "init", short: "create an example variable file", args: "[FILE]", maxArgs: 1, noAgent: true, example: "cluster var init\ncluster var init -out json db.json",
		flags: []cli.Flag{&cli.StringFlag{Name: "out", Usage: "file `FORMAT`: hcl or json (default: hcl)"}, &cli.BoolFlag{Name: "quiet", Usage: "omit the comments"}},
		run: func(c *cmdContext) error {
			name, text := "spec.nv.hcl", exampleVariable
			switch c.String("out") {
			case "", "hcl":
			case "json":
				name, text = "spec.nv.json", exampleVariableJSON
			default:
				return fmt.Errorf("read flag -out: unknown format %q: expected hcl or json", truncateInput(c.String("out")))
			}
			if c.Bool("quiet") {
				lines := slices.DeleteFunc(strings.SplitAfter(text, "\n"), func(line string) bool { return strings.HasPrefix(strings.TrimSpace(line), "#") })
				text = strings.ReplaceAll(strings.Join(lines, ""), "\n\n\n", "\n\n")
			}
			if c.NArg() == 1 {
				name = c.Args().First()
			}
			err := writeNewFile(name, text)
			if errors.Is(err, fs.ErrExist) {
				return fmt.Errorf("write variable: %s already exists: specify another name, or move the file", name)
			}
			if err != nil {
				return fmt.Errorf("write variable: %w", err)
			}
			c.out.Line("Example variable written to %s: store it with `cluster var put %s`", name, shellQuote("@"+name))
			return nil
		},
	})
}
