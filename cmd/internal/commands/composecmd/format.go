// This file implements --format and the other output forms that the listing commands share.

package composecmd

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"text/template"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/internal/lists"
)

func formatFlag() cli.Flag {
	return &cli.StringFlag{Name: "format", Usage: "print as `FORMAT` table or json, or each row with a template such as '{{.Name}}' or 'table {{.Name}}'"}
}

// listFormat is the value of --format. Its zero value is the command's table.
type listFormat struct {
	json   bool
	row    *template.Template
	header []string // the column titles of "table TEMPLATE"
}

// templateAction matches an action of a template. Its group is the first field that it names.
var templateAction = regexp.MustCompile(`{{[^.}]*\.?(\w*)[^}]*}}`)

func parseListFormat(text string) (f listFormat, err error) {
	if text == "" || text == "table" || text == "json" {
		return listFormat{json: text == "json"}, nil
	}
	if !strings.Contains(text, "{{") {
		return f, fmt.Errorf("read flag --format %q: expected table, json, or a template such as '{{.Name}}'", cli.TruncateInput(text))
	}
	text, isTable := strings.CutPrefix(strings.NewReplacer(`\t`, "\t", `\n`, "\n").Replace(text), "table")
	if isTable {
		text = strings.TrimLeft(text, " ")
		f.header = strings.Split(templateAction.ReplaceAllString(text, "$1"), "\t")
	}
	functions := template.FuncMap{"json": jsonLine, "join": strings.Join, "split": strings.Split, "lower": strings.ToLower, "upper": strings.ToUpper}
	if f.row, err = template.New("--format").Funcs(functions).Parse(text); err != nil {
		return f, fmt.Errorf("read flag --format: %w", err)
	}
	return f, nil
}

func jsonLine(value any) (string, error) {
	text, err := json.Marshal(value)
	return string(text), err
}

// printRows prints each row with the template, or as one line of JSON, or else as a table with the
// given titles.
func printRows[T any](c *cli.Context, f listFormat, rows []T, titles []string, cells func(T) []string) error {
	table := [][]string{titles}
	if f.row != nil {
		table = [][]string{f.header}
	}
	for _, row := range rows {
		var line strings.Builder
		switch {
		case f.json:
			if err := json.NewEncoder(c.App.Stdout).Encode(row); err != nil {
				return err
			}
		case f.row == nil:
			table = append(table, cells(row))
		default:
			if err := f.row.Execute(&line, row); err != nil {
				return fmt.Errorf("execute the template of --format: %w: --format json shows the fields", err)
			}
			if table = append(table, strings.SplitN(line.String(), "\t", len(f.header))); f.header == nil {
				c.Out.Text(line.String())
			}
		}
	}
	if !f.json && table[0] != nil {
		c.Out.Table(table)
	}
	return nil
}

func printLines(c *cli.Context, lines []string) {
	for _, line := range lines {
		c.Out.Text(line)
	}
}

// printDistinct prints one value of each row, without repeats or empty values.
func printDistinct[T any](c *cli.Context, rows []T, value func(T) string) {
	var lines []string
	for _, row := range rows {
		if text := value(row); text != "" {
			lines = lists.AppendUnique(lines, text)
		}
	}
	printLines(c, lines)
}
