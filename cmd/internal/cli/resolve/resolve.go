// Package resolve finds the object that a name or ID prefix on the command line refers to.
package resolve

import (
	"fmt"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/server/api"
)

// PrefixMatch is an object that an ID prefix might refer to.
type PrefixMatch struct {
	ID  string
	Row []string // its row in the list of ambiguous matches
}

// MatchPrefix returns the ID that equals input, or the only one that starts with it. If several do,
// the error lists them.
func MatchPrefix(o *cli.Output, noun, input string, titles []string, found []PrefixMatch) (string, error) {
	if input == "" { // the empty prefix would match every ID
		return "", cluster.Errorf(cluster.CodeInvalid, "find %s: the name is empty: check for an unset shell variable", noun)
	}
	var list []PrefixMatch
	for _, m := range found {
		if m.ID == input {
			return input, nil
		}
		if strings.HasPrefix(m.ID, input) {
			list = append(list, m)
		}
	}
	switch len(list) {
	case 0:
		return "", cluster.Errorf(cluster.CodeNotFound, "find %s %q: no match for that ID or prefix", noun, cli.TruncateInput(input))
	case 1:
		return list[0].ID, nil
	}
	rows := [][]string{titles}
	for _, m := range list[:min(len(list), MaxMatches)] {
		rows = append(rows, m.Row)
	}
	lines := o.TableLines(rows)
	if more := len(list) - MaxMatches; more > 0 {
		lines = append(lines, fmt.Sprintf("and %d more", more))
	}
	return "", fmt.Errorf("find %s %q: the prefix has %d matches; use a longer one:\n%s", noun, cli.TruncateInput(input), len(list), strings.Join(lines, "\n"))
}

// MaxMatches limits the list of ambiguous matches.
const MaxMatches = 20

// IDPrefix returns the prefix to send to the API for text. Servers may require whole bytes.
func IDPrefix(text string) string {
	digits := len(text) - strings.Count(text, "-")
	if digits%2 == 1 && digits > 1 {
		return text[:len(text)-1]
	}
	return text
}

// ID is MatchPrefix for objects with UUIDs. A full ID is returned without a lookup. list
// returns the objects that start with a prefix.
func ID(c *cli.Context, noun, input string, titles []string, list func(prefix string) ([]PrefixMatch, error)) (cluster.ID, error) {
	input = strings.ToLower(strings.TrimSpace(input))
	if id, err := cluster.ParseID(input); err == nil && !id.IsZero() {
		return id, nil
	}
	if input == "" || strings.Trim(input, "0123456789abcdef-") != "" {
		hint := ""
		if noun == "allocation" { // users often pass a job ID
			hint = ": `cluster job allocs JOB` lists a job's allocations"
		}
		return cluster.ID{}, cluster.Errorf(cluster.CodeInvalid, "find %s %q: expected an ID or ID prefix in hexadecimal digits%s", noun, cli.TruncateInput(input), hint)
	}
	found, err := list(IDPrefix(input))
	if err != nil {
		return cluster.ID{}, err
	}
	text, err := MatchPrefix(c.Out, noun, input, titles, found)
	if err != nil {
		return cluster.ID{}, err
	}
	return cluster.ParseID(text)
}

// AllocID resolves an allocation ID prefix. If the input is a job ID, the error suggests the
// right command.
func AllocID(c *cli.Context, client *api.Client, input string) (cluster.ID, error) {
	id, err := AllocPrefix(c, client, input)
	if code := cluster.CodeOf(err); code != cluster.CodeInvalid && code != cluster.CodeNotFound {
		return id, err
	}
	key, failed := Job(c, client, input)
	if failed != nil {
		return id, err
	}
	if cli.FindFlag(c.Command.Flags, "job") != nil && !c.IsSet("job") && input == c.Args().First() {
		return id, cluster.Errorf(cluster.CodeOf(err), "find allocation %q: that is a job ID: `%s` selects one of its allocations", cli.TruncateInput(input), commandLineWithJobFlag(c))
	}
	return id, cluster.Errorf(cluster.CodeOf(err), "find allocation %q: that is a job ID: `%s` lists its allocations", cli.TruncateInput(input), c.JobCommand("allocs", key))
}

// commandLineWithJobFlag returns the current command line with -job added.
func commandLineWithJobFlag(c *cli.Context) string {
	words := []string{cli.CommandName(c.Context)}
	for _, f := range c.Command.Flags {
		name := f.Names()[0]
		if !c.IsSet(name) || name == "token" { // never print the token
			continue
		}
		if value := fmt.Sprint(c.Value(name)); value == "true" {
			words = append(words, "-"+name)
		} else {
			words = append(words, "-"+name+"="+cli.ShellQuote(value))
		}
	}
	words = append(words, "-job")
	for _, word := range c.Args().Slice() {
		words = append(words, cli.ShellQuote(word))
	}
	return strings.Join(words, " ")
}

// AllocPrefix is AllocID without suggestions.
func AllocPrefix(c *cli.Context, client *api.Client, input string) (cluster.ID, error) {
	return ID(c, "allocation", input, []string{"ID", "Job ID", "Task Group", "Node ID", "Status"}, func(prefix string) ([]PrefixMatch, error) {
		list, _, err := client.Allocations(c.Ctx(), api.Query{Prefix: prefix, Namespace: LookupNamespace(c)})
		found := make([]PrefixMatch, len(list))
		for i, a := range list {
			found[i] = PrefixMatch{a.ID.String(), []string{a.ID.String(), a.JobID, a.TaskGroup, a.NodeID.Short(), a.ClientStatus.String()}}
		}
		return found, err
	})
}

// Allocation fetches the allocation with the given ID prefix.
func Allocation(c *cli.Context, client *api.Client, input string) (*cluster.Allocation, error) {
	id, err := AllocID(c, client, input)
	if err != nil {
		return nil, err
	}
	a, _, err := client.Allocation(c.Ctx(), id, api.Query{Namespace: LookupNamespace(c)})
	return a, err
}

// NodeID resolves a node name or ID prefix.
func NodeID(c *cli.Context, client *api.Client, input string) (cluster.ID, error) {
	list, _, err := client.Nodes(c.Ctx(), api.Query{})
	if err != nil {
		return cluster.ID{}, err
	}
	found, names := make([]PrefixMatch, len(list)), make([]string, len(list))
	for i, n := range list {
		found[i], names[i] = PrefixMatch{n.ID.String(), []string{n.ID.String(), n.Name, n.Datacenter, n.Status}}, n.Name
	}
	text, err := MatchNameOrPrefix(c.Out, "node", input, []string{"ID", "Name", "DC", "Status"}, found, names)
	if err != nil {
		return cluster.ID{}, err
	}
	return cluster.ParseID(text)
}

// MinIDPrefix is the shortest ID prefix accepted for objects that usually go by name. Otherwise the
// name of a deleted object, such as db, could match an unrelated ID.
const MinIDPrefix = 4

// MatchNameOrPrefix returns the ID of the only object with the given name, or else falls back to
// MatchPrefix. names is parallel to found; an empty name never matches.
func MatchNameOrPrefix(o *cli.Output, noun, input string, titles []string, found []PrefixMatch, names []string) (string, error) {
	named, last := [][]string{titles}, ""
	for i, name := range names {
		if name == input && name != "" {
			named, last = append(named, found[i].Row), found[i].ID
		}
	}
	switch count := len(named) - 1; {
	case count == 1:
		return last, nil
	case count > 1:
		return "", fmt.Errorf("find %s %q: the name has %d matches; use an ID instead:\n%s", noun, cli.TruncateInput(input), count,
			strings.Join(o.TableLines(named[:min(len(named), MaxMatches+1)]), "\n"))
	}
	if noun == "node" || len(input) >= MinIDPrefix {
		id, err := MatchPrefix(o, noun, strings.ToLower(input), titles, found)
		if cluster.CodeOf(err) != cluster.CodeNotFound {
			return id, err
		}
	}
	hint := ""
	if suggestion := cli.ClosestMatch(input, names); suggestion != "" {
		hint = fmt.Sprintf(": did you mean %q?", suggestion)
	}
	return "", cluster.Errorf(cluster.CodeNotFound, "find %s %q: no match for that name or ID prefix%s", noun, cli.TruncateInput(input), hint)
}

// EvalID resolves an evaluation ID prefix.
func EvalID(c *cli.Context, client *api.Client, input string) (cluster.ID, error) {
	return ID(c, "evaluation", input, []string{"ID", "Job ID", "Triggered By", "Status"}, func(prefix string) ([]PrefixMatch, error) {
		list, _, err := client.Evaluations(c.Ctx(), api.Query{Prefix: prefix, Namespace: LookupNamespace(c)})
		found := make([]PrefixMatch, len(list))
		for i, e := range list {
			found[i] = PrefixMatch{e.ID.String(), []string{e.ID.String(), e.JobID, e.TriggeredBy, e.Status}}
		}
		return found, err
	})
}

// DeploymentID resolves a deployment ID prefix.
func DeploymentID(c *cli.Context, client *api.Client, input string) (cluster.ID, error) {
	return ID(c, "deployment", input, []string{"ID", "Job ID", "Job Version", "Status"}, func(prefix string) ([]PrefixMatch, error) {
		list, _, err := client.Deployments(c.Ctx(), api.Query{Prefix: prefix, Namespace: LookupNamespace(c)})
		found := make([]PrefixMatch, len(list))
		for i, d := range list {
			found[i] = PrefixMatch{d.ID.String(), []string{d.ID.String(), d.JobID, fmt.Sprint(d.JobVersion), d.Status}}
		}
		return found, err
	})
}

// Job resolves a job ID or ID prefix.
func Job(c *cli.Context, client *api.Client, input string) (cluster.JobKey, error) {
	list, _, err := client.Jobs(c.Ctx(), api.Query{Prefix: input})
	if err != nil {
		return cluster.JobKey{}, err
	}
	found, namespaces := make([]PrefixMatch, len(list)), map[string]string{}
	for i, j := range list {
		if _, twice := namespaces[j.ID]; twice && j.ID == input {
			return cluster.JobKey{}, fmt.Errorf("find job %q: it exists in several namespaces: specify one with -namespace", cli.TruncateInput(input))
		}
		namespaces[j.ID] = j.Namespace
		found[i] = PrefixMatch{j.ID, []string{j.ID, j.Namespace, j.Type, display.WithDetail(j.Status, display.JobStatusDetail(j, func() []api.AllocListStub { return nil }))}}
	}
	id, err := MatchPrefix(c.Out, "job", input, []string{"ID", "Namespace", "Type", "Status"}, found)
	return cluster.JobKey{Namespace: namespaces[id], ID: id}, WithJobSuggestion(c, client, input, err)
}

// JobExact finds the job with exactly this ID. It prefers the selected or default namespace,
// and otherwise searches the others.
func JobExact(c *cli.Context, client *api.Client, name string) (key cluster.JobKey, found bool, err error) {
	list, _, err := client.Jobs(c.Ctx(), api.Query{Namespace: LookupNamespace(c), Prefix: name})
	if err != nil {
		return key, false, err
	}
	home := c.Namespace(cluster.DefaultNamespace)
	for _, j := range list {
		switch {
		case j.ID != name:
		case j.Namespace == home:
			return cluster.JobKey{Namespace: home, ID: name}, true, nil
		case found:
			return key, false, fmt.Errorf("find job %q: it exists in several namespaces: specify one with -namespace", cli.TruncateInput(name))
		default:
			key, found = cluster.JobKey{Namespace: j.Namespace, ID: name}, true
		}
	}
	return key, found, nil
}

// WithJobSuggestion adds a similar job ID to a not-found error.
func WithJobSuggestion(c *cli.Context, client *api.Client, input string, err error) error {
	if cluster.CodeOf(err) != cluster.CodeNotFound {
		return err
	}
	jobs, _, failed := client.Jobs(c.Ctx(), api.Query{})
	if failed != nil {
		return err // the suggestion is optional
	}
	names := make([]string, len(jobs))
	for i, j := range jobs {
		names[i] = j.ID
	}
	if suggestion := cli.ClosestMatch(input, names); suggestion != "" {
		return fmt.Errorf("%w: did you mean %q?", err, suggestion)
	}
	return err
}

// LookupNamespace returns the namespace in which to look up globally unique IDs: the selected one,
// or else all.
func LookupNamespace(c *cli.Context) string { return c.Namespace(cluster.AllNamespaces) }
