// Package statuscmd implements `cluster status`, `cluster problems`, `cluster top`,
// `cluster events` and `cluster monitor`.
package statuscmd

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/cmd/internal/project/target"
	"github.com/cluster/cluster/server/api"
)

// Views print the objects that `cluster status` can show.
type Views struct {
	Jobs func(*cli.Context, *api.Client) error
	Job  func(*cli.Context, *api.Client, cluster.JobKey) error
	// Application prints a project, or one of its services.
	Application func(*cli.Context, *api.Client, *target.Target) error

	Allocation, Node, Evaluation, Deployment, Volume View
}

// View prints the object with an ID or ID prefix.
type View func(c *cli.Context, client *api.Client, prefix string) error

// ByID returns a view that resolves the prefix with find, and prints the object with show.
func ByID(
	find func(*cli.Context, *api.Client, string) (cluster.ID, error),
	show func(*cli.Context, *api.Client, cluster.ID) error,
) View {
	return func(c *cli.Context, client *api.Client, prefix string) error {
		id, err := find(c, client, prefix)
		if err != nil {
			return err
		}
		return show(c, client, id)
	}
}

// Status returns `cluster status`.
func Status(app *cli.App, views Views) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "status", Short: "show the status of the cluster, a project or any object", Args: "[NAME|ID]", MaxArgs: 1,
		Long:    target.NameHelp + "\nThe ID or ID prefix of any object takes precedence.",
		Example: "cluster status\ncluster status shop\ncluster status 8d3c1f7a",
		Flags:   []cli.Flag{cli.JSONFlag(), cli.TemplateFlag(), cli.VerboseFlag(), target.ProjectFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			switch {
			case c.IsSet("project"):
				t, err := target.ResolveArgument(c, client)
				if err != nil {
					return err
				}
				return views.Application(c, client, t)
			case c.NArg() == 0:
				return views.showCluster(c, client)
			}
			return views.showByID(c, client, c.Args().First())
		},
	})
}

func (v Views) showCluster(c *cli.Context, client *api.Client) error {
	if c.WantsStructured() {
		return c.PrintAPIObject(client, api.AgentSelf.Path, api.Query{})
	}
	ctx, identity := c.Ctx(), identityPairs(c, client)
	view, err := client.ClusterView(ctx)
	if cluster.CodeOf(err) == cluster.CodeForbidden && len(identity) > 1 { // a token limited to some jobs still lists those
		c.Out.Pairs(identity)
		printStatusProblems(c, client)
		c.Out.Heading("Jobs")
		return v.Jobs(c, client)
	}
	if err != nil {
		return err
	}
	if !showServers(c, identity, view) {
		return &cli.ExitStatus{Status: exitcode.Error}
	}
	impact, stop := predictImpact(ctx, client)
	defer stop()
	nodes, _, err := client.Nodes(ctx, api.Query{})
	mayReadNodes := cluster.CodeOf(err) != cluster.CodeForbidden
	if err != nil && mayReadNodes {
		return err
	}
	if access, err := client.Access(ctx); err == nil && !access.Closed { // servers of the first release lack the route
		c.Out.Line("\nAuthentication is not required: every user and task on a node has nearly full access. To require it, run `cluster access close`")
	}
	if kept, err := client.KeptBackup(ctx); err == nil && kept.Needed { // older servers lack the route
		c.Out.Line("\nNo backup of this cluster is recorded: create one with `cluster operator snapshot save FILE`")
	}
	printStatusProblems(c, client)
	if mayReadNodes {
		printNodeSummary(c, client, nodes, impact)
	}
	if _, _, err := client.Jobs(ctx, api.Query{PerPage: 1}); cluster.CodeOf(err) == cluster.CodeForbidden {
		return nil // a token for monitoring sees only the parts above
	}
	c.Out.Heading("Jobs")
	return v.Jobs(c, client)
}

// identityPairs returns the agent's address and, if a token is in use, the caller's identity.
func identityPairs(c *cli.Context, client *api.Client) []cli.Pair {
	list := []cli.Pair{{Key: "Agent", Value: c.Address()}}
	if !client.HasToken() {
		return list
	}
	token, _, err := client.Token(c.Ctx(), "self", api.Query{Stale: true})
	if err != nil {
		return list // the next request reports the error
	}
	return append(list, cli.Pair{Key: "Identity", Value: display.TokenLabel(token)})
}

// showServers prints the identity pairs, the servers' status and any advice. It reports whether the
// cluster has a leader.
func showServers(c *cli.Context, identity []cli.Pair, view *api.ClusterView) bool {
	leader, reachable, known := "", 0, 0
	rows := [][]string{{"Name", "Address", "Status", "Role", "Epoch"}}
	voters := view.Voters()
	for i := range view.Servers {
		s := &view.Servers[i]
		if s.Status == "left" {
			continue
		}
		known++
		role, epoch := "unreachable", ""
		if s.Copy != nil {
			reachable++
			role, epoch = "follower", strconv.FormatUint(s.Copy.Epoch, 10)
			if !voters[s.ID] {
				role = "non-voter"
			}
		}
		if s.ID == view.Leader {
			leader, role = s.Title(), "leader"
		}
		rows = append(rows, []string{s.Name, s.Address, s.Status, role, epoch})
	}
	lines, healthy := view.Diagnose()
	lines = append(lines, view.Problems()...)
	c.Out.Pairs(append(identity, cli.Pair{Key: "Leader", Value: leader},
		cli.Pair{Key: "Servers", Value: fmt.Sprintf("%d of %d reachable", reachable, known)},
		cli.Pair{Key: "Gossip", Value: fmt.Sprintf("%d of %d nodes alive", view.NodesAlive, view.Nodes)}))
	c.Out.Heading("Servers")
	c.Out.Table(rows)
	if len(lines) > 0 {
		c.Out.Line("")
	}
	for _, text := range lines {
		c.Out.Line("%s", text)
	}
	return healthy
}

// showByID prints the job, allocation, node, evaluation, deployment or volume with the given ID or
// prefix.
func (v Views) showByID(c *cli.Context, client *api.Client, text string) error {
	key, known, err := resolve.JobExact(c, client, text) // first, because a search truncates the jobs that share a prefix
	if err != nil && cluster.CodeOf(err) != cluster.CodeForbidden {
		return err
	}
	if known {
		return v.Job(c, client, key)
	}
	found, err := client.Search(c.Ctx(), api.SearchRequest{Prefix: resolve.IDPrefix(text)}, api.Query{Namespace: resolve.LookupNamespace(c)})
	if err != nil {
		return err
	}
	kinds := []struct {
		context, noun string
		show          View
	}{
		{"jobs", "job", func(c *cli.Context, client *api.Client, text string) error {
			key, known, err := resolve.JobExact(c, client, text)
			if err != nil {
				return err
			}
			if !known {
				return cluster.Errorf(cluster.CodeNotFound, "find job %q: the job was just deleted", cli.TruncateInput(text))
			}
			return v.Job(c, client, key)
		}},
		{"allocs", "allocation", v.Allocation},
		{"nodes", "node", v.Node},
		{"evals", "evaluation", v.Evaluation},
		{"deployment", "deployment", v.Deployment},
		{"host_volumes", "volume", v.Volume},
	}
	var nouns, ids []string
	var show View
	for _, k := range kinds {
		for _, id := range found.Matches[k.context] {
			if id == text {
				return k.show(c, client, id)
			}
			if strings.HasPrefix(id, text) {
				nouns, ids, show = append(nouns, k.noun), append(ids, id), k.show
			}
		}
	}
	// The only job of a project matches its name too. Programs get that job, and people the project.
	if len(ids) != 1 || nouns[0] == "job" && !c.WantsStructured() {
		t, err := target.ResolveArgument(c, client)
		if err == nil && t.Project != "" && (len(ids) != 1 || len(t.Services) == 1 && t.Services[0].Job.ID == ids[0]) {
			return v.Application(c, client, t)
		}
		if project, _, qualified := strings.Cut(text, "/"); len(ids) == 0 && err != nil && (qualified && project != "" || cluster.CodeOf(err) == cluster.CodeInvalid) {
			return err
		}
	}
	switch len(ids) {
	case 0:
		return cluster.Errorf(cluster.CodeNotFound, "find %q: no project, job, allocation, node, evaluation, deployment or volume matches that ID or prefix", cli.TruncateInput(text))
	case 1:
		return show(c, client, ids[0])
	}
	rows := [][]string{{"Kind", "ID"}}
	for i := range ids[:min(len(ids), resolve.MaxMatches)] {
		rows = append(rows, []string{nouns[i], ids[i]})
	}
	return fmt.Errorf("find %q: the prefix has %d matches; use a longer one:\n%s", cli.TruncateInput(text), len(ids), strings.Join(c.Out.TableLines(rows), "\n"))
}
