// This file implements the -json and -t output flags, and generic list and delete commands.

package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"text/template"

	"github.com/cluster/cluster/server/api"
)

// TemplateFlag returns -t, which formats the object that -json would print.
func TemplateFlag() Flag {
	return &StringFlag{Name: "t", Usage: "format the output with a Go `TEMPLATE`"}
}

// WantsStructured reports whether -json or -t is set.
func (c *Context) WantsStructured() bool { return c.Bool("json") || c.String("t") != "" }

// PrintStructured prints a value as JSON or through the -t template.
func (c *Context) PrintStructured(value any) error {
	text := c.String("t")
	if text == "" {
		return c.Out.JSON(value)
	}
	form, err := template.New("-t").Parse(text)
	if err != nil {
		return fmt.Errorf("read flag -t: %w", err)
	}
	tree, err := toJSONTree(value)
	if err != nil {
		return err
	}
	var b bytes.Buffer
	if err := form.Execute(&b, tree); err != nil {
		return fmt.Errorf("execute the template of -t: %w: use -json to see the available fields", err)
	}
	c.Out.Text(strings.TrimSuffix(b.String(), "\n"))
	return nil
}

// toJSONTree converts a value to maps and slices with its JSON field names, and with numbers that
// templates can compare.
func toJSONTree(value any) (any, error) {
	text, err := json.Marshal(value)
	if err != nil {
		return nil, err
	}
	reader := json.NewDecoder(bytes.NewReader(text))
	reader.UseNumber() // indexes need all 64 bits
	var tree any
	if err := reader.Decode(&tree); err != nil {
		return nil, err
	}
	return convertNumbers(tree), nil
}

func convertNumbers(tree any) any {
	switch t := tree.(type) {
	case json.Number:
		if n, err := t.Int64(); err == nil {
			return n
		}
		n, _ := t.Float64() // the decoder has validated it
		return n
	case []any:
		for i := range t {
			t[i] = convertNumbers(t[i])
		}
	case map[string]any:
		for key := range t {
			t[key] = convertNumbers(t[key])
		}
	}
	return tree
}

// ListAction returns the action of a list command, which prints the API's response or a table. It
// prints emptyMessage in place of an empty table.
func ListAction[T any](path, emptyMessage string, read func(*api.Client, context.Context, api.Query) ([]T, api.Meta, error), head []string, row func(T) []string) func(*Context) error {
	return func(c *Context) error {
		client, err := c.Client()
		if err != nil {
			return err
		}
		if c.WantsStructured() {
			return c.PrintAPIObject(client, path, api.Query{})
		}
		list, _, err := read(client, c.Ctx(), api.Query{})
		if err != nil {
			return err
		}
		if len(list) == 0 {
			c.Out.Line("%s", emptyMessage)
			return nil
		}
		rows := [][]string{head}
		for _, one := range list {
			rows = append(rows, row(one))
		}
		c.Out.Table(rows)
		return nil
	}
}

// DeleteAction returns the action of a command that deletes the object in its argument. done is the
// format of the confirmation, with one verb for the name.
func DeleteAction(remove func(*api.Client, context.Context, string) error, done string) func(*Context) error {
	return func(c *Context) error {
		client, err := c.Client()
		if err != nil {
			return err
		}
		name := c.Args().First()
		if err := remove(client, c.Ctx(), name); err != nil {
			return err
		}
		c.Out.Line(done, name)
		return nil
	}
}

// PrintAPIObject prints the API's response for path as JSON or through the -t template.
func (c *Context) PrintAPIObject(client *api.Client, path string, q api.Query) error {
	var object json.RawMessage
	if _, err := client.Get(c.Ctx(), path, q, &object); err != nil {
		return err
	}
	return c.PrintStructured(object)
}
