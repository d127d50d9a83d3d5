package cmd

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// printAPIObject prints what the API answers at path, as it is.
func (c *cmdContext) printAPIObject(client *api.Client, path string, q api.Query) error {
	var object json.RawMessage
	if _, err := client.Get(c.ctx(), path, q, &object); err != nil {
		return err
	}
	return c.printStructured(object)
}

// prefixMatch is a thing that a shortened ID may mean.
type prefixMatch struct {
	id  string
	row []string // for the list that is shown when several match
}

// matchPrefix is the one match that has the ID, or that alone begins with it. Several are listed in the error.
func (o *output) matchPrefix(noun, input string, titles []string, found []prefixMatch) (string, error) {
	if input == "" { // which every ID begins with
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

// maxMatches bounds how many of several matches are listed.
const maxMatches = 20

// idPrefix is what to ask the API for when text was typed: servers may want whole bytes.
func idPrefix(text string) string {
	digits := len(text) - strings.Count(text, "-")
	if digits%2 == 1 && digits > 1 {
		return text[:len(text)-1]
	}
	return text
}

// resolveID is choose for things named by UUIDs. A whole ID is taken as it is; list finds what begins with a prefix.
func (c *cmdContext) resolveID(noun, input string, titles []string, list func(prefix string) ([]prefixMatch, error)) (cluster.ID, error) {
	input = strings.ToLower(strings.TrimSpace(input))
	if id, err := cluster.ParseID(input); err == nil && !id.IsZero() {
		return id, nil
	}
	if input == "" || strings.Trim(input, "0123456789abcdef-") != "" {
		hint := ""
		if noun == "allocation" { // a job's name comes to mind first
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

// resolveAllocID finds an allocation by the beginning of its ID. Who typed a job's is told what takes that.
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

// commandLineWithJobFlag is the command line that was typed, with its first argument taken as a job's ID.
func (c *cmdContext) commandLineWithJobFlag() string {
	words := []string{commandName(c.Context)}
	for _, f := range c.Command.Flags {
		name := f.Names()[0]
		if !c.IsSet(name) || name == "token" { // a secret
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

// findAllocation reads the allocation whose ID begins as typed.
func (c *cmdContext) findAllocation(client *api.Client, input string) (*cluster.Allocation, error) {
	id, err := c.resolveAllocID(client, input)
	if err != nil {
		return nil, err
	}
	a, _, err := client.Allocation(c.ctx(), id, api.Query{Namespace: c.lookupNamespace()})
	return a, err
}

// resolveNodeID finds a node by the beginning of its ID, or by its name.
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

// minIDPrefix is how much of an ID has to be written where names are more usual: that of a thing that is gone, such as db, begins many IDs.
const minIDPrefix = 4

// matchNameOrPrefix is the one match that has the name, names being those of the matches ("": it is not meant by its name), or else what choose finds.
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

// resolveEvalID finds an evaluation by the beginning of its ID.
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

// resolveDeploymentID finds a deployment by the beginning of its ID.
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

// resolveJob finds a job by its ID or the beginning of it.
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

// findJobExact is the job that has the name as a whole, in the namespace that was chosen or is taken without a choice, else in any other.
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

// withJobSuggestion adds to the error, if it says that nothing is called what was typed, the job that was probably meant.
func (c *cmdContext) withJobSuggestion(client *api.Client, input string, err error) error {
	if cluster.CodeOf(err) != cluster.CodeNotFound {
		return err
	}
	jobs, _, failed := client.Jobs(c.ctx(), api.Query{})
	if failed != nil {
		return err // which says enough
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

// jobCommand is the command line that does something with a job, for messages that name one. It has the job's namespace where the environment
// or the login chooses another: whoever types it may leave out what was typed the last time.
func (c *cmdContext) jobCommand(verb string, key cluster.JobKey) string {
	line := "cluster job " + verb
	if chosen := cmp.Or(c.app.getenv("CLUSTER_NAMESPACE"), c.app.getenv("NOMAD_NAMESPACE"), c.loginNamespace(), cluster.DefaultNamespace); key.Namespace != chosen {
		line += " -namespace=" + shellQuote(key.Namespace)
	}
	return line + " " + shellQuote(key.ID)
}

// lookupNamespace is the namespace in which IDs that are unique anyway are looked for: the one chosen, else all.
func (c *cmdContext) lookupNamespace() string { return c.namespace(cluster.AllNamespaces) }
