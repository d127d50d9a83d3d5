// This file implements `cluster var import`, for Vault and Consul exports and env files.

package varcmd

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/text/lazy"
	"github.com/cluster/cluster/server/api"
)

// maxImportFile is the size limit of a file for `var import`, in bytes.
const maxImportFile = 16 << 20

var iniSection = lazy.Regexp(`^\[[\pL_][^]\n]*\]`)

// importSet is the result of parsing a file for `var import`.
type importSet struct {
	variables []*cluster.Variable
	notes     []string // conversions that may surprise the user
	problems  []string // entries that cannot be stored, and why
}

// parseImportFile parses the output of `vault kv get -format=json` or `consul kv export`, or a
// Compose env file. Vault and env files contain no path, so their items are stored at path. Errors
// and notes never include values.
func parseImportFile(file []byte, path string) (importSet, error) {
	text := bytes.TrimSpace(file)
	switch {
	case len(text) == 0:
		return importSet{}, errors.New("the file is empty")
	case iniSection().Match(text):
		return importSet{}, errors.New("it starts with an INI section, which is not supported: convert the file to KEY=VALUE lines")
	case text[0] == '[':
		return parseConsul(text, path)
	}
	items, notes := map[string]string{}, []string(nil)
	if text[0] == '{' {
		secret, err := parseVault(text)
		if err != nil {
			return importSet{}, err
		}
		for _, key := range slices.Sorted(maps.Keys(secret)) {
			if err := checkJSONItem(key, secret[key]); err != nil {
				return importSet{}, err
			}
			value, plain := itemText(secret[key])
			if items[key] = value; !plain {
				notes = append(notes, fmt.Sprintf("%q is not a string, so it is stored as JSON", cli.TruncateInput(key)))
			}
		}
	} else {
		var err error
		if items, notes, err = parseEnv(string(file)); err != nil {
			return importSet{}, err
		}
	}
	if path == "" {
		return importSet{}, errors.New("the file does not specify a variable path: add PATH after the file name; for a Vault secret at secret/db, use secret/db")
	}
	if len(items) == 0 {
		return importSet{}, errors.New("the file contains no items")
	}
	f := importSet{notes: notes}
	f.add(&cluster.Variable{Path: path, Items: items})
	return f, nil
}

// add adds the variable, or records why it cannot be stored.
func (s *importSet) add(v *cluster.Variable) {
	err := cluster.CheckVariablePath(v.Path)
	if err == nil {
		err = v.CheckItems()
	}
	if err != nil {
		s.problems = append(s.problems, err.Error())
		return
	}
	s.variables = append(s.variables, v)
}

// itemText converts a JSON value to an item's text. plain is false for objects and arrays.
func itemText(raw json.RawMessage) (text string, plain bool) {
	raw = bytes.TrimSpace(raw)
	switch {
	case len(raw) == 0 || string(raw) == "null":
		return "", true
	case raw[0] == '"':
		return text, json.Unmarshal(raw, &text) == nil
	case raw[0] == '{' || raw[0] == '[':
		var b bytes.Buffer
		_ = json.Compact(&b, raw) // it has already been parsed
		return b.String(), false
	}
	return string(raw), true
}

// jsonEscape matches one escape sequence of a JSON string, a surrogate pair counting as one. Its
// group matches a surrogate that is not part of a pair.
var jsonEscape = regexp.MustCompile(`(?i)\\ud[89ab]..\\ud[c-f]..|(\\ud[89a-f]..)|\\.`)

// checkJSONItem refuses a string that encoding/json would decode with replacement characters.
func checkJSONItem(key string, raw json.RawMessage) error {
	for rest := []byte(raw); bytes.HasPrefix(raw, []byte(`"`)); {
		match := jsonEscape.FindSubmatchIndex(rest)
		if match == nil {
			break
		}
		if match[2] >= 0 {
			return fmt.Errorf("the item %q has an unpaired UTF-16 surrogate, which is not text: store it as base64", cli.TruncateInput(key))
		}
		rest = rest[match[1]:]
	}
	return nil
}

// parseVault returns the items in a Vault response. KV version 2 nests them one level deeper.
func parseVault(text []byte) (map[string]json.RawMessage, error) {
	var resp struct{ Data map[string]json.RawMessage }
	if err := json.Unmarshal(text, &resp); err != nil {
		return nil, redactJSONError(err)
	}
	if resp.Data == nil {
		return nil, errors.New("not output of `vault kv get -format=json`: the data field is missing")
	}
	if resp.Data["data"] == nil || resp.Data["metadata"] == nil {
		return resp.Data, nil
	}
	var secret map[string]json.RawMessage
	if err := json.Unmarshal(resp.Data["data"], &secret); err != nil {
		return nil, redactJSONError(err)
	}
	if secret == nil {
		return nil, errors.New("the latest version of the secret was deleted: export an older one with -version")
	}
	return secret, nil
}

// redactJSONError replaces a JSON error with one that quotes none of the input.
func redactJSONError(err error) error {
	if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
		return fmt.Errorf("invalid JSON at byte %d", syntax.Offset)
	}
	return errors.New("the JSON is not output of `vault kv get -format=json` or `consul kv export`")
}

// parseConsul stores the keys of each directory in one variable, because `key "A/B/C"` in a
// template reads item C of variable A/B. Top-level keys, and the keys of a directory that is too
// large for one variable, each get their own variable with the item "value".
func parseConsul(text []byte, path string) (importSet, error) {
	if path != "" {
		return importSet{}, errors.New("the keys of a Consul export determine the paths: omit PATH")
	}
	var pairs []struct {
		Key   *string
		Value string
	}
	if err := json.Unmarshal(text, &pairs); err != nil {
		return importSet{}, redactJSONError(err)
	}
	f := importSet{}
	dirs := map[string]*cluster.Variable{}
	for _, pair := range pairs {
		if pair.Key == nil {
			return importSet{}, errors.New("not output of `consul kv export`: an entry has no key")
		}
		key := *pair.Key
		value, err := base64.StdEncoding.DecodeString(pair.Value)
		slash := strings.LastIndex(key, "/")
		switch {
		case err != nil:
			return importSet{}, fmt.Errorf("the value of %q is not base64, which `consul kv export` uses", cli.TruncateInput(key))
		case slash == len(key)-1 && len(value) == 0:
			f.notes = append(f.notes, fmt.Sprintf("skipping %q: empty directories are not supported", cli.TruncateInput(key)))
			continue
		case slash == len(key)-1:
			f.problems = append(f.problems, fmt.Sprintf("%q is a directory with a value: move the value to its own key", cli.TruncateInput(key)))
			continue
		case !utf8.Valid(value):
			f.problems = append(f.problems, fmt.Sprintf("%q is not valid UTF-8: store it as base64", cli.TruncateInput(key)))
			continue
		}
		dir, item := key, "value"
		if slash >= 0 {
			dir, item = key[:slash], key[slash+1:]
		}
		at := cluster.VariablePath(dir)
		if dirs[at] == nil {
			dirs[at] = &cluster.Variable{Path: at, Items: map[string]string{}}
		}
		if _, twice := dirs[at].Items[item]; twice {
			f.problems = append(f.problems, fmt.Sprintf("%q maps to item %q of variable %q, which conflicts with another key", cli.TruncateInput(key), cli.TruncateInput(item), at))
			continue
		}
		dirs[at].Items[item] = string(value)
	}
	for _, at := range slices.Sorted(maps.Keys(dirs)) {
		v := dirs[at]
		if v.CheckItems() == nil || len(v.Items) == 1 {
			f.add(v)
			continue
		}
		for _, item := range slices.Sorted(maps.Keys(v.Items)) {
			own := cluster.VariablePath(cluster.VariableText(at) + "/" + item)
			if dirs[own] != nil {
				f.problems = append(f.problems, fmt.Sprintf("%q is too large for one variable, and %q is already a directory", at, own))
				continue
			}
			f.add(&cluster.Variable{Path: own, Items: map[string]string{"value": v.Items[item]}})
		}
	}
	return f, nil
}

func varImport(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "import", Short: "import variables from Vault, Consul or a Compose env file", Args: "FILE|- [PATH]", MinArgs: 1, MaxArgs: 2,
		Long: "Reads the output of `vault kv get -format=json` or `consul kv export`, or a file of KEY=value\n" +
			"lines. Templates written for Vault and Consul can read the imported variables. The command first\n" +
			"prints where each item goes. If any item cannot be stored, nothing is imported.",
		Example: "cluster var import vault.json secret/db\ncluster var import - < consul.json\ncluster var import .env nomad/jobs/shop",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "dry-run", Usage: "show what would be imported without storing anything"},
			&cli.BoolFlag{Name: "merge", Usage: "keep existing items that are not in the file"},
			&cli.BoolFlag{Name: "force", Usage: "overwrite existing variables that have different items"},
			&cli.BoolFlag{Name: "skip", Usage: "skip items that cannot be stored"}},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			raw, shown, err := cli.ReadFileUpTo(c, c.Args().First(), maxImportFile)
			if err != nil {
				return fmt.Errorf("import variables: %w", err)
			}
			text, err := cluster.DecodeText(raw)
			if err != nil {
				return fmt.Errorf("import %s: %w", shown, err)
			}
			f, err := parseImportFile(text, strings.Trim(c.Args().Get(1), "/"))
			if err != nil {
				return fmt.Errorf("import %s: %w", shown, err)
			}
			return importVariables(c, client, f)
		},
	})
}

// importVariables prints the planned changes and stores the variables, unless that would lose data.
func importVariables(c *cli.Context, client *api.Client, f importSet) error {
	rows, lost := [][]string{{"Path", "Items", "Status"}}, []string{}
	same := map[*cluster.Variable]bool{}
	for _, v := range f.variables {
		before, _, err := client.Variable(c.Ctx(), v.Path, api.Query{})
		state := ""
		switch {
		case cluster.CodeOf(err) == cluster.CodeNotFound:
			state = "new"
		case err != nil:
			return err
		default:
			v.ModifyIndex = before.ModifyIndex
			if c.Bool("merge") {
				v.Items = mergeItems(before.Items, v.Items)
			}
			state = "replaced"
			if same[v] = maps.Equal(v.Items, before.Items); same[v] {
				state = "unchanged"
			} else if !c.Bool("merge") && !c.Bool("force") {
				lost = append(lost, v.Path)
			}
		}
		rows = append(rows, []string{v.Path, itemNames(v.Items), state})
	}
	if len(f.variables) > 0 {
		c.Out.Table(rows)
	}
	for _, note := range f.notes {
		c.Out.Warn("%s", termfmt.Printable(note))
	}
	for _, fault := range f.problems {
		c.Out.Warn("cannot be stored: %s", termfmt.Printable(fault))
	}
	switch {
	case len(f.problems) > 0 && !c.Bool("skip"):
		return fmt.Errorf("import variables: %d cannot be stored, so nothing was imported: fix the file, or use -skip", len(f.problems))
	case len(lost) > 0:
		return fmt.Errorf("import variables: different items already exist at %s, so nothing was imported: use -merge to keep their other items, or -force to replace them", cli.TruncateInput(strings.Join(lost, ", ")))
	case c.Bool("dry-run"):
		return nil
	}
	stored := 0
	for _, v := range f.variables {
		if same[v] {
			continue
		}
		if _, err := client.PutVariable(c.Ctx(), v, &v.ModifyIndex); err != nil {
			return fmt.Errorf("import variables: stored %d, then failed at %s: %w: run the command again", stored, v.Path, err)
		}
		stored++
	}
	c.Out.Line("Stored %d of %d variables", stored, len(f.variables))
	return nil
}

// mergeItems returns a copy of before with the items of over applied.
func mergeItems(before, over map[string]string) map[string]string {
	all := maps.Clone(before)
	if all == nil {
		all = map[string]string{}
	}
	maps.Copy(all, over)
	return all
}

// itemNames lists as many item names as fit on a line.
func itemNames(items map[string]string) string {
	if len(items) == 0 {
		return "no items"
	}
	names := slices.Sorted(maps.Keys(items))
	const most = 8
	if more := len(names) - most; more > 0 {
		names = append(names[:most:most], fmt.Sprintf("and %d more", more))
	}
	return strings.Join(names, ", ")
}
