// This file resolves names and ID prefixes to jobs, allocations, nodes, evaluations and
// deployments.

package cmd

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// printAPIObject prints the API's response for path as JSON or through the -t template.
func (c *cmdContext) printAPIObject(client *api.Client, path string, q api.Query) error {
	var object json.RawMessage
	if _, err := client.Get(c.ctx(), path, q, &object); err != nil {
		return err
	}
	return c.printStructured(object)
}

// prefixMatch is an object that an ID prefix might refer to.
type prefixMatch struct {
	id  string
	row []string // its row in the list of ambiguous matches
}

// matchPrefix returns the ID that equals input, or the only one that starts with it. If several do,
// the error lists them.
func (o *output) matchPrefix(noun, input string, titles []string, found []prefixMatch) (string, error) {
	if input == "" { // the empty prefix would match every ID
		return "", cluster.Errorf(cluster.CodeInvalid, "find %s: the name is empty: check for an unset shell variable", noun)
	}
	var list []prefixMatch
	for _, m := range found {
		if m.id == input {
			return input, nil
		}
		if strings.HasPrefix(m.id, input) {
			list = append(list, m)
		}
	}
	switch len(list) {
	case 0:
		return "", cluster.Errorf(cluster.CodeNotFound, "find %s %q: no match for that ID or prefix", noun, truncateInput(input))
	case 1:
		return list[0].id, nil
	}
	rows := [][]string{titles}
	for _, m := range list[:min(len(list), maxMatches)] {
		rows = append(rows, m.row)
	}
	lines := o.TableLines(rows)
	if more := len(list) - maxMatches; more > 0 {
		lines = append(lines, fmt.Sprintf("and %d more", more))
	}
	return "", fmt.Errorf("find %s %q: the prefix has %d matches; use a longer one:\n%s", noun, truncateInput(input), len(list), strings.Join(lines, "\n"))
}

// maxMatches limits the list of ambiguous matches.
const maxMatches = 20

// idPrefix returns the prefix to send to the API for text. Servers may require whole bytes.
func idPrefix(text string) string {
	digits := len(text) - strings.Count(text, "-")
	if digits%2 == 1 && digits > 1 {
		return text[:len(text)-1]
	}
	return text
}

// resolveID is matchPrefix for objects with UUIDs. A full ID is returned without a lookup. list
// returns the objects that start with a prefix.
func (c *cmdContext) resolveID(noun, input string, titles []string, list func(prefix string) ([]prefixMatch, error)) (cluster.ID, error) {
	input = strings.ToLower(strings.TrimSpace(input))
	if id, err := cluster.ParseID(input); err == nil && !id.IsZero() {
		return id, nil
	}
	if input == "" || strings.Trim(input, "0123456789abcdef-") != "" {
		hint := ""
		if noun == "allocation" { // users often pass a job ID
			hint = ": `cluster job allocs JOB` lists a job's allocations"
		}
		return cluster.ID{}, cluster.Errorf(cluster.CodeInvalid, "find %s %q: expected an ID or ID prefix in hexadecimal digits%s", noun, truncateInput(input), hint)
	}
	found, err := list(idPrefix(input))
	if err != nil {
		return cluster.ID{}, err
	}
	text, err := c.out.matchPrefix(noun, input, titles, found)
	if err != nil {
		return cluster.ID{}, err
	}
	return cluster.ParseID(text)
}

// resolveAllocID resolves an allocation ID prefix. If the input is a job ID, the error suggests the
// right command.
func (c *cmdContext) resolveAllocID(client *api.Client, input string) (cluster.ID, error) {
	id, err := c.resolveAllocPrefix(client, input)
	if code := cluster.CodeOf(err); code != cluster.CodeInvalid && code != cluster.CodeNotFound {
		return id, err
	}
	key, failed := c.resolveJob(client, input)
	if failed != nil {
		return id, err
	}
	if findFlag(c.Command.Flags, "job") != nil && !c.IsSet("job") && input == c.Args().First() {
		return id, cluster.Errorf(cluster.CodeOf(err), "find allocation %q: that is a job ID: `%s` selects one of its allocations", truncateInput(input), c.commandLineWithJobFlag())
	}
	return id, cluster.Errorf(cluster.CodeOf(err), "find allocation %q: that is a job ID: `%s` lists its allocations", truncateInput(input), c.jobCommand("allocs", key))
}

// commandLineWithJobFlag returns the current command line with -job added.
func (c *cmdContext) commandLineWithJobFlag() string {
	words := []string{commandName(c.Context)}
	for _, f := range c.Command.Flags {
		name := f.Names()[0]
		if !c.IsSet(name) || name == "token" { // never print the token
			continue
		}
		if value := fmt.Sprint(c.Value(name)); value == "true" {
			words = append(words, "-"+name)
		} else {
			words = append(words, "-"+name+"="+shellQuote(value))
		}
	}
	words = append(words, "-job")
	for _, word := range c.Args().Slice() {
		words = append(words, shellQuote(word))
	}
	return strings.Join(words, " ")
}

func (c *cmdContext) resolveAllocPrefix(client *api.Client, input string) (cluster.ID, error) {
	return c.resolveID("allocation", input, []string{"ID", "Job ID", "Task Group", "Node ID", "Status"}, func(prefix string) ([]prefixMatch, error) {
		list, _, err := client.Allocations(c.ctx(), api.Query{Prefix: prefix, Namespace: c.lookupNamespace()})
		found := make([]prefixMatch, len(list))
		for i, a := range list {
			found[i] = prefixMatch{a.ID.String(), []string{a.ID.String(), a.JobID, a.TaskGroup, a.NodeID.Short(), a.ClientStatus.String()}}
		}
		return found, err
	})
}

// findAllocation fetches the allocation with the given ID prefix.
func (c *cmdContext) findAllocation(client *api.Client, input string) (*cluster.Allocation, error) {
	id, err := c.resolveAllocID(client, input)
	if err != nil {
		return nil, err
	}
	a, _, err := client.Allocation(c.ctx(), id, api.Query{Namespace: c.lookupNamespace()})
	return a, err
}

// resolveNodeID resolves a node name or ID prefix.
func (c *cmdContext) resolveNodeID(client *api.Client, input string) (cluster.ID, error) {
	list, _, err := client.Nodes(c.ctx(), api.Query{})
	if err != nil {
		return cluster.ID{}, err
	}
	found, names := make([]prefixMatch, len(list)), make([]string, len(list))
	for i, n := range list {
		found[i], names[i] = prefixMatch{n.ID.String(), []string{n.ID.String(), n.Name, n.Datacenter, n.Status}}, n.Name
	}
	text, err := c.out.matchNameOrPrefix("node", input, []string{"ID", "Name", "DC", "Status"}, found, names)
	if err != nil {
		return cluster.ID{}, err
	}
	return cluster.ParseID(text)
}

// minIDPrefix is the shortest ID prefix accepted for objects that usually go by name. Otherwise the
// name of a deleted object, such as db, could match an unrelated ID.
const minIDPrefix = 4

// matchNameOrPrefix returns the ID of the only object with the given name, or else falls back to
// matchPrefix. names is parallel to found; an empty name never matches.
func (o *output) matchNameOrPrefix(noun, input string, titles []string, found []prefixMatch, names []string) (string, error) {
	named, last := [][]string{titles}, ""
	for i, name := range names {
		if name == input && name != "" {
			named, last = append(named, found[i].row), found[i].id
		}
	}
	switch count := len(named) - 1; {
	case count == 1:
		return last, nil
	case count > 1:
		return "", fmt.Errorf("find %s %q: the name has %d matches; use an ID instead:\n%s", noun, truncateInput(input), count,
			strings.Join(o.TableLines(named[:min(len(named), maxMatches+1)]), "\n"))
	}
	if noun == "node" || len(input) >= minIDPrefix {
		id, err := o.matchPrefix(noun, strings.ToLower(input), titles, found)
		if cluster.CodeOf(err) != cluster.CodeNotFound {
			return id, err
		}
	}
	hint := ""
	if suggestion := closestMatch(input, names); suggestion != "" {
		hint = fmt.Sprintf(": did you mean %q?", suggestion)
	}
	return "", cluster.Errorf(cluster.CodeNotFound, "find %s %q: no match for that name or ID prefix%s", noun, truncateInput(input), hint)
}

// resolveEvalID resolves an evaluation ID prefix.
func (c *cmdContext) resolveEvalID(client *api.Client, input string) (cluster.ID, error) {
	return c.resolveID("evaluation", input, []string{"ID", "Job ID", "Triggered By", "Status"}, func(prefix string) ([]prefixMatch, error) {
		list, _, err := client.Evaluations(c.ctx(), api.Query{Prefix: prefix, Namespace: c.lookupNamespace()})
		found := make([]prefixMatch, len(list))
		for i, e := range list {
			found[i] = prefixMatch{e.ID.String(), []string{e.ID.String(), e.JobID, e.TriggeredBy, e.Status}}
		}
		return found, err
	})
}

// resolveDeploymentID resolves a deployment ID prefix.
func (c *cmdContext) resolveDeploymentID(client *api.Client, input string) (cluster.ID, error) {
	return c.resolveID("deployment", input, []string{"ID", "Job ID", "Job Version", "Status"}, func(prefix string) ([]prefixMatch, error) {
		list, _, err := client.Deployments(c.ctx(), api.Query{Prefix: prefix, Namespace: c.lookupNamespace()})
		found := make([]prefixMatch, len(list))
		for i, d := range list {
			found[i] = prefixMatch{d.ID.String(), []string{d.ID.String(), d.JobID, fmt.Sprint(d.JobVersion), d.Status}}
		}
		return found, err
	})
}

// resolveJob resolves a job ID or ID prefix.
func (c *cmdContext) resolveJob(client *api.Client, input string) (cluster.JobKey, error) {
	list, _, err := client.Jobs(c.ctx(), api.Query{Prefix: input})
	if err != nil {
		return cluster.JobKey{}, err
	}
	found, namespaces := make([]prefixMatch, len(list)), map[string]string{}
	for i, j := range list {
		if _, twice := namespaces[j.ID]; twice && j.ID == input {
			return cluster.JobKey{}, fmt.Errorf("find job %q: it exists in several namespaces: specify one with -namespace", truncateInput(input))
		}
		namespaces[j.ID] = j.Namespace
		found[i] = prefixMatch{j.ID, []string{j.ID, j.Namespace, j.Type, withDetail(j.Status, jobStatusDetail(j, func() []api.AllocListStub { return nil }))}}
	}
	id, err := c.out.matchPrefix("job", input, []string{"ID", "Namespace", "Type", "Status"}, found)
	return cluster.JobKey{Namespace: namespaces[id], ID: id}, c.withJobSuggestion(client, input, err)
}

// findJobExact finds the job with exactly this ID. It prefers the selected or default namespace,
// and otherwise searches the others.
func (c *cmdContext) findJobExact(client *api.Client, name string) (key cluster.JobKey, found bool, err error) {
	list, _, err := client.Jobs(c.ctx(), api.Query{Namespace: c.lookupNamespace(), Prefix: name})
	if err != nil {
		return key, false, err
	}
	home := c.namespace(cluster.DefaultNamespace)
	for _, j := range list {
		switch {
		case j.ID != name:
		case j.Namespace == home:
			return cluster.JobKey{Namespace: home, ID: name}, true, nil
		case found:
			return key, false, fmt.Errorf("find job %q: it exists in several namespaces: specify one with -namespace", truncateInput(name))
		default:
			key, found = cluster.JobKey{Namespace: j.Namespace, ID: name}, true
		}
	}
	return key, found, nil
}

// withJobSuggestion adds a similar job ID to a not-found error.
func (c *cmdContext) withJobSuggestion(client *api.Client, input string, err error) error {
	if cluster.CodeOf(err) != cluster.CodeNotFound {
		return err
	}
	jobs, _, failed := client.Jobs(c.ctx(), api.Query{})
	if failed != nil {
		return err // the suggestion is optional
	}
	names := make([]string, len(jobs))
	for i, j := range jobs {
		names[i] = j.ID
	}
	if suggestion := closestMatch(input, names); suggestion != "" {
		return fmt.Errorf("%w: did you mean %q?", err, suggestion)
	}
	return err
}

// jobCommand returns a `cluster job` command line for use in messages. It includes -namespace if
// the environment or the login selects another one, because the user may not repeat the flags of
// the current command.
func (c *cmdContext) jobCommand(verb string, key cluster.JobKey) string {
	line := "cluster job " + verb
	if chosen := cmp.Or(c.app.getenv("CLUSTER_NAMESPACE"), c.app.getenv("NOMAD_NAMESPACE"), c.loginNamespace(), cluster.DefaultNamespace); key.Namespace != chosen {
		line += " -namespace=" + shellQuote(key.Namespace)
	}
	return line + " " + shellQuote(key.ID)
}

// lookupNamespace returns the namespace in which to look up globally unique IDs: the selected one,
// or else all.
func (c *cmdContext) lookupNamespace() string { return c.namespace(cluster.AllNamespaces) }
