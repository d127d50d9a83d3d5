// This file implements `cluster node add`, which joins hosts to the cluster over SSH.

package setupcmd

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/commands/setupcmd/sshsetup"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

// setupTokenTTL is the lifetime of the single-use join token that each host gets.
const setupTokenTTL = 15 * time.Minute

// NodeAdd returns `cluster node add`.
func NodeAdd(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "add", Short: "install the agent on hosts over SSH, and join them to the cluster", Args: "[USER@]HOST…", MinArgs: 1, MaxArgs: -1,
		Long: "Each host joins as a client, which runs tasks, or with -server as a server, which runs tasks too.\n" +
			"Three servers tolerate the loss of one. No host is changed unless all pass their checks.\n\n" + setupHelp,
		Example: "cluster node add -server root@second root@third\ncluster node add -binary dist -name garage pi@192.168.1.40\n" +
			"cluster node add -advertise eth1 ubuntu@web1 ubuntu@web2",
		Flags:         append([]cli.Flag{&cli.BoolFlag{Name: "server", Usage: "join as servers, with remote access to their API"}}, setupFlags()...),
		RunWithClient: addNodes,
	})
}

func addNodes(c *cli.Context, client *api.Client) error {
	destinations, err := nodeAddDestinations(c)
	if err != nil {
		return err
	}
	request, err := setupRequest(c)
	if err != nil {
		return err
	}
	source, err := openBinarySource(c)
	if err != nil {
		return err
	}
	defer source.close()
	cfg, err := setupConfig(c, source)
	if err != nil {
		return err
	}
	view, err := describeCluster(c, client, &request)
	if err != nil {
		return err
	}

	var hosts []*sshsetup.Host
	var failures []error
	for _, to := range destinations {
		host, err := sshsetup.Connect(c.Ctx(), cfg, to)
		if err == nil {
			defer host.Close()
			err = prepareJoin(c, client, host, &request)
		}
		if c.Ctx().Err() != nil && err != nil {
			return err
		} else if err != nil {
			failures = append(failures, fmt.Errorf("%s: %w", to, err))
			continue
		}
		hosts, request.Reserved = append(hosts, host), append(request.Reserved, host.Name())
		if version := view.Servers[0].Version; !host.IsMember() && host.Version() != version {
			c.Out.Warn("%s gets version %s, but server %s runs %s: align them with `cluster upgrade`", to, host.Version(), view.Servers[0].Name, version)
		}
	}
	if len(failures) > 0 {
		return fmt.Errorf("add nodes: nothing was changed:\n%w", errors.Join(failures...))
	}
	return joinHosts(c, client, hosts, request)
}

// prepareJoin checks a host. It reads the members again before it takes the host for a removed one.
func prepareJoin(c *cli.Context, client *api.Client, host *sshsetup.Host, r *sshsetup.Request) error {
	if err := host.Prepare(*r); !errors.Is(err, sshsetup.ErrNotListed) {
		return err
	}
	if _, err := describeCluster(c, client, r); err != nil {
		return err
	}
	return host.Prepare(*r)
}

func nodeAddDestinations(c *cli.Context) (all []sshsetup.Destination, err error) {
	for _, text := range c.Args().Slice() {
		to, err := sshsetup.ParseDestination(text)
		if err != nil {
			return nil, err
		}
		all = lists.AppendUnique(all, to)
	}
	if len(all) > 1 && c.IsSet("name") {
		return nil, errors.New("read flag -name: it names one node: add the hosts one at a time")
	}
	if _, err := netip.ParseAddr(c.String("advertise")); len(all) > 1 && err == nil {
		return nil, errors.New("read flag -advertise: several hosts cannot share an address: name an interface, or add the hosts one at a time")
	}
	return all, nil
}

// describeCluster adds the cluster's identity and members to the request. The view that it returns
// has at least one server.
func describeCluster(c *cli.Context, client *api.Client, r *sshsetup.Request) (*api.ClusterView, error) {
	view, err := client.ClusterView(c.Ctx())
	if login, _ := c.SavedLogin(); err != nil && login == nil && c.Address() == cli.DefaultAddress && cluster.CodeOf(err) != cluster.CodeForbidden {
		return nil, errors.New("add nodes: you are not logged in to a cluster, and no agent runs on this computer: create one with `cluster init USER@HOST`, or run `cluster login`")
	}
	if err != nil {
		return nil, err
	}
	if len(view.Authority) != sha256.Size || len(view.Servers) == 0 {
		return nil, errors.New("add nodes: the agent does not report its cluster: check `cluster status`, or upgrade it")
	}
	members, _, err := client.TrustedNodes(c.Ctx(), api.Query{})
	if err != nil {
		return nil, err
	}
	nodes, _, err := client.Nodes(c.Ctx(), api.Query{})
	if err != nil {
		return nil, err
	}
	r.Server, r.Authority, r.Members = c.Bool("server"), [sha256.Size]byte(view.Authority), map[cluster.ID]string{}
	for _, n := range resolve.ClusterNodes(view, members, nodes) {
		r.Members[n.ID] = n.Name
	}
	return view, nil
}

// joinHosts starts the prepared hosts one after another. A new host that fails does not stop the
// others. A member that fails with new settings does, because they could break all the servers.
func joinHosts(c *cli.Context, client *api.Client, hosts []*sshsetup.Host, r sshsetup.Request) error {
	results := []setupResult{}
	var failures []error
	var stoppedBy *sshsetup.Host
	for _, host := range hosts {
		if stoppedBy != nil {
			failures = append(failures, fmt.Errorf("%s: not changed, because %s failed", host, stoppedBy))
			continue
		}
		result, err := joinHost(c, client, host, r)
		if c.Ctx().Err() != nil {
			return c.Ctx().Err()
		} else if err != nil {
			failures = append(failures, fmt.Errorf("%s: %w", host, err))
			if host.IsMember() && (len(r.Config) > 0 || r.Advertise != "") {
				stoppedBy = host
			}
			continue
		}
		results = append(results, result)
	}
	if c.WantsStructured() {
		if err := c.PrintStructured(results); err != nil {
			return err
		}
	}
	if len(failures) > 0 {
		return fmt.Errorf("add nodes: %d of %d failed:\n%w\nFix the cause, then run this command again. Every node must reach every server "+
			"on TCP port 4647 at the addresses that `cluster status` shows", len(failures), len(hosts), errors.Join(failures...))
	}
	if view, err := client.ClusterView(c.Ctx()); err == nil && r.Server && len(view.Servers) == 2 {
		c.Out.Warn("two servers tolerate no more failures than one: add a third")
	}
	setupLine(c, "Check the nodes and the ports between them with `cluster doctor`.")
	return nil
}

func joinHost(c *cli.Context, client *api.Client, host *sshsetup.Host, r sshsetup.Request) (setupResult, error) {
	token := &api.JoinToken{}
	if !host.IsMember() {
		role := "client"
		if r.Server {
			role = "server"
		}
		var err error
		token, err = cli.RetryUnavailable(c.Ctx(), func() (*api.JoinToken, error) { // the previous host may have restarted a server
			return client.MakeJoinToken(c.Ctx(), api.JoinTokenRequest{Role: role, TTL: setupTokenTTL, Uses: 1})
		})
		if err != nil {
			return setupResult{}, fmt.Errorf("create a join token: %w", err)
		}
	}
	view, result, err := startHost(c, host, r, token.Token)
	if err != nil {
		return result, err
	}
	if login, _ := c.SavedLogin(); login != nil && view.Server { // so that commands survive the loss of a server
		login.Addresses = appendNew(login.Addresses, host.APIAddresses(ownServerView(view).HTTPS)...)
		if err := c.App.SaveLogin(*login); err != nil {
			c.Out.Warn("cannot add %s to the saved login: %v", view.Name, err)
		}
	}
	return result, nil
}
