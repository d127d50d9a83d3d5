// This file implements `cluster var put`.

package varcmd

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"reflect"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/specfile"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/text/hclblock"
	"github.com/cluster/cluster/jobspec"
	"github.com/cluster/cluster/server/api"
)

func varPut(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "put", Short: "create or update a variable", Args: "PATH|FILE|- [KEY=VALUE]…", MinArgs: 1, MaxArgs: -1,
		Long: "KEY=@FILE reads the value from a file, and KEY=@- from standard input, which hides it from other\n" +
			"users of this host. In a terminal, KEY=@- prompts without echo. The trailing newline of a\n" +
			"single-line value is removed.\n\n" +
			"Changing an existing variable requires -merge, -force or -check-index. A job's tasks may read\n" +
			"nomad/jobs/JOB; other paths require an ACL policy.",
		Example: "cluster var put shop/db user=app password=@- < secret\ncluster var put -merge shop/db password=@-\ncluster var put nomad/jobs/shop tls.pem=@site.pem\ncluster var put db.hcl",
		Flags: append(variableFormatFlags("none, table, hcl or json (default: none)"),
			checkIndexFlag("replace the variable"),
			&cli.BoolFlag{Name: "merge", Usage: "keep existing items that are not specified"},
			&cli.BoolFlag{Name: "force", Usage: "replace an existing variable"},
			&cli.BoolFlag{Name: "raw", Usage: "with KEY=@FILE, also keep a byte-order mark and the line ending of a single line"},
			&cli.StringFlag{Name: "in", Usage: "input `FORMAT`: hcl or json (default: detected from the content)"},
			&cli.BoolFlag{Name: "verbose", Usage: "accepted for compatibility", Hidden: true}),
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			format, err := outputFormat(c, "none", "table", "hcl", "json")
			if err != nil {
				return err
			}
			if c.Bool("merge") && (c.Bool("force") || c.IsSet("check-index")) || c.Bool("force") && c.IsSet("check-index") {
				return errors.New("read flags: specify only one of -merge, -force and -check-index")
			}
			v, err := variableToPut(c)
			if err != nil {
				return err
			}
			stored, err := putVariable(c, client, v)
			if err != nil {
				return err
			}
			did := "updated"
			if stored.CreateIndex == stored.ModifyIndex {
				did = "created"
			}
			if format == "" || format == "none" {
				c.Out.Line("Successfully %s variable %q!", did, stored.Path)
			}
			return showVariable(c, stored, format, "none")
		},
	})
}

// variableToPut builds the variable from the arguments: a path, a variable file or both, followed
// by items.
func variableToPut(c *cli.Context) (*cluster.Variable, error) {
	args := c.Args().Slice()
	v := new(cluster.Variable)
	path := ""
	if strings.Contains(args[0], "=") {
		return nil, fmt.Errorf("put variable: the first argument must be the path: `cluster var put PATH %s=…`", cli.TruncateInput(args[0][:strings.Index(args[0], "=")]))
	}
	if !isVariableFile(args[0]) {
		path, args = strings.Trim(args[0], "/"), args[1:]
	}
	in := &itemSource{Context: c}
	if len(args) > 0 && isVariableFile(args[0]) {
		var err error
		if v, err = in.file(args[0]); err != nil {
			return nil, err
		}
		args = args[1:]
	}
	if path != "" && path != v.Path {
		v.Path, v.ModifyIndex = path, 0 // the file's index belongs to the variable that it was exported from
	}
	if namespace := c.String("namespace"); namespace != "" && v.Namespace != "" && namespace != v.Namespace {
		v.Namespace, v.ModifyIndex = namespace, 0 // likewise
	}
	for _, arg := range args {
		key, value, err := in.item(arg)
		if err != nil {
			return nil, err
		}
		if !utf8.ValidString(key) || !utf8.ValidString(value) {
			return nil, fmt.Errorf("read item %q: it is not valid UTF-8: store binary data as base64", cli.TruncateInput(key))
		}
		if v.Items == nil {
			v.Items = map[string]string{}
		}
		v.Items[key] = value
	}
	if err := cluster.CheckVariablePath(v.Path); err != nil {
		return nil, fmt.Errorf("put variable: %w", err)
	}
	if len(v.Items) == 0 {
		return nil, fmt.Errorf("put variable %q: no items: add KEY=VALUE, KEY=@FILE or KEY=@- after the path", v.Path)
	}
	return v, v.CheckItems()
}

// isVariableFile reports whether the argument is a variable file rather than a path. Paths contain
// no dots.
func isVariableFile(arg string) bool {
	return arg == "-" || strings.HasPrefix(arg, "@") || !strings.Contains(arg, "=") && strings.Contains(arg, ".")
}

// itemSource reads item values from arguments, files and standard input. Only one value can use
// standard input.
type itemSource struct {
	*cli.Context
	stdinUser string // the value that has read standard input, or ""
}

func (s *itemSource) claimStdin(what, name string) error {
	if name != "-" {
		return nil
	}
	if s.stdinUser != "" {
		return fmt.Errorf("read %s: standard input is already used for %s: read one of them from a file", what, s.stdinUser)
	}
	s.stdinUser = what
	return nil
}

// item parses KEY=VALUE. KEY=\@x escapes a value that starts with @.
func (s *itemSource) item(arg string) (key, value string, err error) {
	key, value, ok := strings.Cut(arg, "=")
	if !ok || key == "" {
		return "", "", fmt.Errorf("read item %q: expected KEY=VALUE", cli.TruncateInput(key))
	}
	switch {
	case value == "-":
		value, err = s.value(key, "-")
	case strings.HasPrefix(value, "@"):
		value, err = s.value(key, value[1:])
	case value == `\-` || strings.HasPrefix(value, `\@`):
		value = value[1:]
	}
	return key, value, err
}

// value reads an item's value from a file or standard input, and decodes it from any supported
// encoding.
func (s *itemSource) value(key, name string) (string, error) {
	what := fmt.Sprintf("item %q", cli.TruncateInput(key))
	if err := s.claimStdin(what, name); err != nil {
		return "", err
	}
	if name == "-" && s.StdinIsTerminal() {
		value, err := s.PromptSecret(fmt.Sprintf("Enter the value of %s (input is hidden): ", termfmt.Printable(cli.TruncateInput(key))))
		if err == nil && value == "" {
			err = errors.New("the input is empty")
		}
		return value, err
	}
	raw, shown, err := cli.ReadFile(s.Context, name)
	if err != nil {
		return "", fmt.Errorf("read %s: %w", what, err)
	}
	if len(raw) == 0 {
		return "", fmt.Errorf("read %s: %s is empty: use %s= for an empty value", what, shown, cli.TruncateInput(key))
	}
	if s.Bool("raw") {
		return string(raw), nil
	}
	text, err := cluster.DecodeText(raw)
	if err != nil {
		return "", fmt.Errorf("read %s from %s: %w: store binary data as base64", what, shown, err)
	}
	value := string(text)
	if line, ended := strings.CutSuffix(value, "\n"); ended && !strings.Contains(line, "\n") {
		return strings.TrimSuffix(line, "\r"), nil
	}
	if !bytes.Equal(text, raw) {
		s.Out.Warn("%s is stored as UTF-8 without the byte-order mark of %s", what, shown)
	}
	if strings.Contains(value, "\r") {
		s.Out.Warn("%s is stored with the carriage returns of %s: convert the file first if tasks expect LF line endings", what, shown)
	}
	return value, nil
}

// file reads a variable file.
func (s *itemSource) file(arg string) (*cluster.Variable, error) {
	name := strings.TrimPrefix(arg, "@")
	if err := s.claimStdin("variable", name); err != nil {
		return nil, err
	}
	raw, shown, err := cli.ReadFile(s.Context, name)
	if errors.Is(err, fs.ErrNotExist) && name == arg {
		hint := ""
		if strings.HasPrefix(name, "nomad/jobs/") {
			hint = fmt.Sprintf(": the job's tasks read %s", cli.TruncateInput(cluster.VariablePath(name)))
		}
		return nil, fmt.Errorf("put variable: file %s does not exist, and a variable path may contain only letters, digits and -_~/%s", cli.TruncateInput(name), hint)
	}
	if err != nil {
		return nil, fmt.Errorf("read variable: %w", err)
	}
	v, err := parseVariable(raw, shown, s.String("in"))
	if err != nil {
		return nil, fmt.Errorf("read variable from %s: %w", shown, err)
	}
	return v, nil
}

// parseVariable parses a variable in HCL or JSON. An empty format is detected from the text. Errors
// never include values.
func parseVariable(raw []byte, name, format string) (*cluster.Variable, error) {
	text, err := cluster.Text(raw)
	if err != nil {
		return nil, err
	}
	if len(bytes.TrimSpace(text)) == 0 {
		return nil, errors.New("the file is empty")
	}
	spec := json.RawMessage(text)
	switch {
	case format != "" && format != "json" && format != "hcl":
		return nil, fmt.Errorf("unknown format %q: expected hcl or json", cli.TruncateInput(format))
	case format == "hcl" || format == "" && !bytes.HasPrefix(bytes.TrimSpace(text), []byte("{")):
		if spec, err = jobspec.Object(jobspec.File{Name: name, Text: text}, reflect.TypeFor[cluster.Variable](), "variable"); err != nil {
			return nil, err
		}
	}
	var read struct {
		Namespace, Path string
		ModifyIndex     uint64
		Items           map[string]json.RawMessage

		CreateIndex, CreateTime, ModifyTime, Lock any // in the output of `var get`
	}
	unknown, err := cluster.DecodeJSON(spec, &read)
	if err != nil {
		if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
			return nil, fmt.Errorf("invalid JSON at line %d", 1+bytes.Count(text[:min(int(syntax.Offset), len(text))], []byte("\n")))
		}
		return nil, fmt.Errorf("not a variable: expected {\"Path\": …, \"Items\": {…}}")
	}
	if err := specfile.RefuseUnknownKeys(unknown); err != nil {
		return nil, err
	}
	v := &cluster.Variable{Namespace: read.Namespace, Path: strings.Trim(read.Path, "/"), ModifyIndex: read.ModifyIndex, Items: map[string]string{}}
	for key, value := range read.Items {
		if err := checkJSONItem(key, value); err != nil {
			return nil, err
		}
		item, plain := itemText(value)
		if !plain {
			return nil, fmt.Errorf("item %q is not a string: put it in quotes", cli.TruncateInput(key))
		}
		v.Items[key] = item
	}
	return v, nil
}

// putVariable stores the variable. It changes an existing one only if a flag or the file's index
// allows that.
func putVariable(c *cli.Context, client *api.Client, v *cluster.Variable) (*cluster.Variable, error) {
	check := checkIndexValue(c)
	switch {
	case c.Bool("merge"):
		return mergeVariable(c, client, v)
	case !c.Bool("force") && check == nil:
		check = &v.ModifyIndex
	}
	stored, err := client.PutVariable(c.Ctx(), v, check)
	if conflict, ok := errors.AsType[*api.VariableConflict](err); ok {
		return nil, explainConflict(c, v, conflict, check)
	}
	if err != nil {
		return nil, fmt.Errorf("put variable: %w", err)
	}
	return stored, nil
}

// maxMergeAttempts limits the retries after conflicts with concurrent writers.
const maxMergeAttempts = 100

// mergeVariable updates some items with check-and-set, so that concurrent changes to other items
// are kept.
func mergeVariable(c *cli.Context, client *api.Client, v *cluster.Variable) (stored *cluster.Variable, err error) {
	for range maxMergeAttempts {
		before, _, err := client.Variable(c.Ctx(), v.Path, api.Query{Namespace: v.Namespace})
		if cluster.CodeOf(err) == cluster.CodeNotFound {
			before, err = new(cluster.Variable), nil
		}
		if err != nil {
			return nil, err
		}
		whole := *v
		whole.Items = mergeItems(before.Items, v.Items)
		stored, err = client.PutVariable(c.Ctx(), &whole, &before.ModifyIndex)
		if conflict, ok := errors.AsType[*api.VariableConflict](err); !ok || conflict.Variable.Lock != nil {
			if err != nil {
				err = fmt.Errorf("put variable: %w", err)
			}
			return stored, err
		}
	}
	return nil, fmt.Errorf("put variable %q: too many concurrent updates: try again", v.Path)
}

// explainConflict describes the existing variable and how to proceed.
func explainConflict(c *cli.Context, v *cluster.Variable, conflict *api.VariableConflict, check *uint64) error {
	now := conflict.Variable
	if now.Lock != nil || now.ModifyIndex == 0 {
		return fmt.Errorf("put variable: %w", conflict)
	}
	if check != nil && *check != 0 {
		return fmt.Errorf("put variable %q: it was modified %s: its check index is %d, not %d: see `cluster var get %s`", v.Path, c.Out.Ago(now.ModifyTime), now.ModifyIndex, *check, v.Path)
	}
	has := ""
	if len(now.Items) > 0 {
		has = " with " + itemNames(now.Items)
	}
	lost := slices.DeleteFunc(slices.Sorted(maps.Keys(now.Items)), func(key string) bool { _, stays := v.Items[key]; return stays })
	hint := "use -merge to keep its other items, -force to replace it"
	if len(lost) == 0 && len(now.Items) > 0 {
		hint = "use -force to replace it"
	}
	return fmt.Errorf("put variable %q: already exists%s, modified %s: %s, or -check-index %d to replace it only if it is unchanged", v.Path, has, c.Out.Ago(now.ModifyTime), hint, now.ModifyIndex)
}

// survivesHCL reports whether the variable's items are unchanged by a round trip through HCL, which
// normalizes Unicode: e and a combining accent become é.
func survivesHCL(v *cluster.Variable) bool {
	read, err := parseVariable([]byte(variableHCL(v)), "variable", "hcl")
	return err == nil && maps.Equal(read.Items, v.Items)
}

// variableHCL formats the variable as a file that `var put` can read.
func variableHCL(v *cluster.Variable) string {
	var b strings.Builder
	fmt.Fprintf(&b, "namespace    = %s\npath         = %s\ncreate_index = %d\nmodify_index = %d\ncreate_time  = %d\nmodify_time  = %d\n\nitems = {\n",
		hclblock.String(v.Namespace), hclblock.String(v.Path), v.CreateIndex, v.ModifyIndex, v.CreateTime, v.ModifyTime)
	for _, key := range slices.Sorted(maps.Keys(v.Items)) {
		fmt.Fprintf(&b, "  %s = %s\n", hclblock.String(key), hclblock.String(v.Items[key]))
	}
	return b.String() + "}\n"
}
