// This file implements `cluster status`.

package cmd

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/cluster/cluster/agent"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/exitcode"
	"github.com/cluster/cluster/server/api"
	"github.com/urfave/cli/v2"
)

func (app *application) status() *cli.Command {
	return app.newCommand(commandSpec{
		name: "status", short: "show the status of the cluster, or of any object by ID", args: "[ID]", maxArgs: 1,
		example: "cluster status\ncluster status web\ncluster status 8d3c1f7a",
		flags:   []cli.Flag{jsonFlag(), templateFlag(), verboseFlag()},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			if c.NArg() == 0 {
				return showCluster(c, client)
			}
			return showByID(c, client, c.Args().First())
		},
	})
}

func showCluster(c *cmdContext, client *api.Client) error {
	if c.wantsStructured() {
		return c.printAPIObject(client, api.AgentSelf.Path, api.Query{})
	}
	ctx, asked := c.ctx(), c.identityPairs(client)
	view, err := client.ClusterView(ctx)
	if cluster.CodeOf(err) == cluster.CodeForbidden && len(asked) > 1 { // a token limited to some jobs still lists those
		c.out.pairs(asked)
		c.printStatusProblems(client)
		c.out.Heading("Jobs")
		return listJobs(c, client)
	}
	if err != nil {
		return err
	}
	if !c.showServers(asked, view) {
		return &agent.ExitStatus{Status: exitcode.Error}
	}
	nodes, _, err := client.Nodes(ctx, api.Query{})
	mayReadNodes := cluster.CodeOf(err) != cluster.CodeForbidden
	if err != nil && mayReadNodes {
		return err
	}
	if access, err := client.Access(ctx); err == nil && !access.Closed { // servers of the first release lack the route
		c.out.Line("\nAuthentication is not required: every user and task on a node has nearly full access. To require it, run `cluster access close`")
	}
	if kept, err := client.KeptBackup(ctx); err == nil && kept.Needed { // older servers lack the route
		c.out.Line("\nNo backup of this cluster is recorded: create one with `cluster operator snapshot save FILE`")
	}
	c.printStatusProblems(client)
	if mayReadNodes {
		c.printNodeSummary(client, nodes)
	}
	if _, _, err := client.Jobs(ctx, api.Query{PerPage: 1}); cluster.CodeOf(err) == cluster.CodeForbidden {
		return nil // a token for monitoring sees only the parts above
	}
	c.out.Heading("Jobs")
	return listJobs(c, client)
}

// identityPairs returns the agent's address and, if a token is in use, the caller's identity.
func (c *cmdContext) identityPairs(client *api.Client) []pair {
	list := []pair{{"Agent", c.address()}}
	if !client.HasToken() {
		return list
	}
	token, _, err := client.Token(c.ctx(), "self", api.Query{Stale: true})
	if err != nil {
		return list // the next request reports the error
	}
	return append(list, pair{"Identity", tokenLabel(token)})
}

// showServers prints the identity pairs, the servers' status and any advice. It reports whether the
// cluster has a leader.
func (c *cmdContext) showServers(asked []pair, view *api.ClusterView) bool {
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
	c.out.pairs(append(asked, pair{"Leader", leader},
		pair{"Servers", fmt.Sprintf("%d of %d reachable", reachable, known)},
		pair{"Gossip", fmt.Sprintf("%d of %d nodes alive", view.NodesAlive, view.Nodes)}))
	c.out.Heading("Servers")
	c.out.Table(rows)
	if len(lines) > 0 {
		c.out.Line("")
	}
	for _, text := range lines {
		c.out.Line("%s", text)
	}
	return healthy
}

// showByID prints the job, allocation, node, evaluation, deployment or volume with the given ID or
// prefix.
func showByID(c *cmdContext, client *api.Client, text string) error {
	key, known, err := c.findJobExact(client, text) // first, because a search truncates the jobs that share a prefix
	if err != nil && cluster.CodeOf(err) != cluster.CodeForbidden {
		return err
	}
	if known {
		return showJob(c, client, key)
	}
	found, err := client.Search(c.ctx(), api.SearchRequest{Prefix: idPrefix(text)}, api.Query{Namespace: c.lookupNamespace()})
	if err != nil {
		return err
	}
	kinds := []struct {
		context, noun string
		show          func(text string) error
	}{
		{"jobs", "job", func(text string) error {
			key, known, err := c.findJobExact(client, text)
			if err != nil {
				return err
			}
			if !known {
				return cluster.Errorf(cluster.CodeNotFound, "find job %q: the job was just deleted", truncateInput(text))
			}
			return showJob(c, client, key)
		}},
		{"allocs", "allocation", showBy(c, client, c.resolveAllocID, showAllocation)},
		{"nodes", "node", showBy(c, client, c.resolveNodeID, showNode)},
		{"evals", "evaluation", showBy(c, client, c.resolveEvalID, showEvaluation)},
		{"deployment", "deployment", showBy(c, client, c.resolveDeploymentID, showDeployment)},
		{"host_volumes", "volume", showBy(c, client, c.resolveVolumeID, (*cmdContext).showVolumeByID)},
	}
	var nouns, ids []string
	var show func(string) error
	for _, k := range kinds {
		for _, id := range found.Matches[k.context] {
			if id == text {
				return k.show(id)
			}
			if strings.HasPrefix(id, text) {
				nouns, ids, show = append(nouns, k.noun), append(ids, id), k.show
			}
		}
	}
	switch len(ids) {
	case 0:
		return cluster.Errorf(cluster.CodeNotFound, "find %q: no job, allocation, node, evaluation, deployment or volume matches that ID or prefix", truncateInput(text))
	case 1:
		return show(ids[0])
	}
	rows := [][]string{{"Kind", "ID"}}
	for i := range ids[:min(len(ids), maxMatches)] {
		rows = append(rows, []string{nouns[i], ids[i]})
	}
	return fmt.Errorf("find %q: the prefix has %d matches; use a longer one:\n%s", truncateInput(text), len(ids), strings.Join(c.out.TableLines(rows), "\n"))
}

func showBy(c *cmdContext, client *api.Client, find func(*api.Client, string) (cluster.ID, error),
	show func(*cmdContext, *api.Client, cluster.ID) error) func(string) error {
	return func(text string) error {
		id, err := find(client, text)
		if err != nil {
			return err
		}
		return show(c, client, id)
	}
}
