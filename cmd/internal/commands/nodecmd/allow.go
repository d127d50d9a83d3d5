// This file implements `cluster node allow`, `disallow` and `allowances`.

package nodecmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/policy/containerpolicy"
	"github.com/cluster/cluster/server/api"
)

func allowanceNodeFlag() cli.Flag {
	return &cli.StringFlag{Name: "node", Usage: "only the node with this `ID` or name (default: all nodes that run containers)"}
}

func permissionFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: string(containerpolicy.Privileged), Usage: "privileged containers, security options and the host's namespaces"},
		&cli.StringSliceFlag{Name: string(containerpolicy.Capability), Usage: "the Linux capability `NAME` (repeatable)"},
		&cli.StringSliceFlag{Name: string(containerpolicy.Path), Usage: "mounts of the host's `PATH` and of anything below it (repeatable)"},
		&cli.StringSliceFlag{Name: string(containerpolicy.ReadOnlyPath), Usage: "read-only mounts of the host's `PATH` (repeatable)"},
		&cli.StringSliceFlag{Name: string(containerpolicy.Macvlan), Usage: "addresses on the LAN of the host's `INTERFACE` (repeatable)"},
		allowanceNodeFlag(),
	}
}

func nodeAllow(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "allow", Short: "allow a namespace privileged containers, capabilities, host paths or macvlan",
		Long: "Each node stores the permissions, and needs no restart. Nodes that join later do not get them. An\n" +
			"explicit allow_privileged, allow_caps or volumes setting in a node's configuration takes precedence.\n" +
			"Every token that can submit jobs to the namespace gets this access to the hosts.",
		Example:       "cluster node allow -cap net_admin -read-only-path /srv/media\ncluster node allow -namespace home -node box-2 -privileged",
		Flags:         permissionFlags(),
		RunWithClient: func(c *cli.Context, client *api.Client) error { return changeAllowance(c, client, true) },
	})
}

func nodeDisallow(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "disallow", Short: "revoke permissions that `node allow` has given a namespace",
		Long:          "Running containers keep their access until they stop, and then cannot start again.",
		Example:       "cluster node disallow -cap net_admin\ncluster node disallow -namespace home -all",
		Flags:         append(permissionFlags(), &cli.BoolFlag{Name: "all", Usage: "all permissions of the namespace"}),
		RunWithClient: func(c *cli.Context, client *api.Client) error { return changeAllowance(c, client, false) },
	})
}

func readPermissionFlags(c *cli.Context) (a containerpolicy.Allowance, _ error) {
	if c.Bool(string(containerpolicy.Privileged)) {
		a = a.With(containerpolicy.Permission{Kind: containerpolicy.Privileged})
	}
	for _, kind := range []containerpolicy.Kind{containerpolicy.Capability, containerpolicy.Path, containerpolicy.ReadOnlyPath, containerpolicy.Macvlan} {
		for _, value := range c.StringSlice(string(kind)) {
			p, err := containerpolicy.ParsePermission(string(kind) + "=" + value)
			if err != nil {
				return nil, fmt.Errorf("read flag -%s: %w", kind, err)
			}
			a = a.With(p)
		}
	}
	return a, nil
}

// containerNodes returns the node that -node names, or else all that have the docker driver or had it.
func containerNodes(c *cli.Context, client *api.Client) (nodes []*cluster.Node, _ error) {
	var ids []cluster.ID
	if name := c.String("node"); name != "" {
		id, err := resolve.NodeID(c, client, name)
		if err != nil {
			return nil, err
		}
		ids = append(ids, id)
	} else {
		stubs, _, err := client.Nodes(c.Ctx(), api.Query{})
		if err != nil {
			return nil, err
		}
		for _, stub := range stubs {
			ids = append(ids, stub.ID)
		}
	}
	for _, id := range ids {
		n, _, err := client.Node(c.Ctx(), id, api.Query{})
		if err != nil {
			return nil, err
		}
		if c.String("node") != "" || n.Drivers["docker"].Detected || len(allowancesOf(n)) > 0 {
			nodes = append(nodes, n)
		}
	}
	lists.SortStable(nodes, func(a, b *cluster.Node) int { return strings.Compare(a.Name, b.Name) })
	return nodes, nil
}

// allowancesOf returns a node's allowances by namespace.
func allowancesOf(n *cluster.Node) map[string]containerpolicy.Allowance {
	all := map[string]containerpolicy.Allowance{}
	for key, value := range n.Attributes {
		if namespace, found := strings.CutPrefix(key, cluster.AttributeAllowance); found {
			all[namespace] = containerpolicy.DecodeAllowance(value)
		}
	}
	return all
}

// changeAllowance fails if no node has added the permissions, or if any node still has removed ones.
func changeAllowance(c *cli.Context, client *api.Client, add bool) error {
	change, err := readPermissionFlags(c)
	if err != nil {
		return err
	}
	if all := !add && c.Bool("all"); all && len(change) > 0 {
		return errors.New("-all and single permissions contradict each other: omit one")
	} else if !all && len(change) == 0 {
		return errors.New("no permission is specified: pass -privileged, -cap, -path, -read-only-path or -macvlan")
	}
	nodes, err := containerNodes(c, client)
	if err != nil {
		return err
	}
	namespace, changed := c.Namespace(cluster.DefaultNamespace), 0
	var failures []error
	for _, n := range nodes {
		if has := allowancesOf(n)[namespace]; !add && (len(has) == 0 || len(change) > 0 && len(has.Without(change...)) == len(has)) {
			continue
		}
		now, err := changeOnNode(c.Ctx(), client, n, namespace, change, add)
		if err != nil {
			failures = append(failures, fmt.Errorf("change the allowance on node %s: %w", n.Name, err))
			continue
		}
		if changed++; len(now) == 0 {
			c.Out.Line("Node %s allows namespace %q only what its configuration allows", n.Name, namespace)
		} else {
			c.Out.Line("Node %s allows namespace %q: %s", n.Name, namespace, now.Flags(cluster.ShellWord))
		}
		for _, p := range now {
			if add && p.IsPath() && p.Target != p.Value {
				c.Out.Line("  %s resolves to %s", p.Value, termfmt.OneLine(p.Target))
			}
		}
	}
	switch {
	case changed+len(failures) == 0 && add:
		return errors.New("no node runs containers, so nothing was allowed: see `cluster node status`")
	case changed+len(failures) == 0:
		return fmt.Errorf("no node has given namespace %q that permission, so nothing was revoked: see `cluster node allowances`", namespace)
	case changed == 0 || !add:
		return errors.Join(failures...)
	}
	for _, err := range failures {
		c.Out.Warn("%v", err)
	}
	return nil
}

// registrationTimeout limits the wait for a node to tell the servers of a change.
const registrationTimeout = 15 * time.Second

// changeOnNode returns the namespace's allowance once the scheduler knows it.
func changeOnNode(ctx context.Context, client *api.Client, n *cluster.Node, namespace string, change containerpolicy.Allowance,
	add bool) (containerpolicy.Allowance, error) {
	if !n.Alive() {
		return nil, errors.New("it is down, and keeps its allowance: run this command again when it is back")
	}
	request := client.DisallowOnNode
	if add {
		request = client.AllowOnNode
	}
	var permissions []string
	for _, p := range change {
		if err := n.CheckAllowable(p.String()); add && err != nil { // an older agent could not say why
			return nil, err
		}
		permissions = append(permissions, p.String())
	}
	text, err := request(ctx, n.ID, namespace, permissions)
	var now containerpolicy.Allowance
	if err == nil {
		err = json.Unmarshal(text, &now)
	}
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, registrationTimeout)
	defer cancel()
	for q := (api.Query{}); ; {
		registered, meta, err := client.Node(ctx, n.ID, q)
		if err != nil {
			return nil, fmt.Errorf("it has stored the change, but the servers do not show it: see `cluster node allowances`: %w", err)
		}
		if q.Index = meta.Index; slices.Equal(allowancesOf(registered)[namespace], now) {
			return now, nil
		}
	}
}

// allowanceRow is an element of the -json output of `cluster node allowances`.
type allowanceRow struct {
	NodeID              cluster.ID
	NodeName, Namespace string
	containerpolicy.Permission
	// Effective is false if the node's configuration rules the permission out.
	Effective bool
}

func nodeAllowances(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "allowances", Short: "list what `node allow` has allowed each namespace",
		Example: "cluster node allowances\ncluster node allowances -node box-2 -json", Flags: []cli.Flag{allowanceNodeFlag(), cli.JSONFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			nodes, err := containerNodes(c, client)
			if err != nil {
				return err
			}
			all, rows := []allowanceRow{}, [][]string{{"Node", "Namespace", "Permission", "Note"}}
			for _, n := range nodes {
				byNamespace := allowancesOf(n)
				for _, namespace := range slices.Sorted(maps.Keys(byNamespace)) {
					for _, p := range byNamespace[namespace] {
						row := allowanceRow{n.ID, n.Name, namespace, p, n.CheckAllowable(p.String()) == nil}
						all, rows = append(all, row), append(rows, []string{n.Name, namespace, containerpolicy.Allowance{p}.Flags(cluster.ShellWord), row.note()})
					}
				}
			}
			switch {
			case c.Bool("json"):
				return c.Out.JSON(all)
			case len(all) == 0:
				c.Out.Line("No allowances")
			default:
				c.Out.Table(rows)
			}
			return nil
		},
	})
}

func (r allowanceRow) note() string {
	switch {
	case !r.Effective:
		return "no effect: the node's configuration sets " + r.Kind.Setting()
	case r.IsPath() && r.Target != r.Value:
		return "resolves to " + termfmt.OneLine(r.Target)
	}
	return ""
}
