// This file implements `cluster port-forward`.

package alloccmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/project/target"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

const (
	// forwardWait is how long a new connection waits for a healthy allocation, as during an update.
	forwardWait, forwardRetryDelay = 30 * time.Second, 500 * time.Millisecond
	// forwardDialTimeout limits the attempt with one allocation.
	forwardDialTimeout = 15 * time.Second
)

// PortForward returns `cluster port-forward`.
func PortForward(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "port-forward", Short: "forward local ports to a private service", Args: "SERVICE [LOCAL:]PORT…", MinArgs: 2, MaxArgs: -1,
		Long: "SERVICE is a registered service, or else a job, an alias in a named network, PROJECT/SERVICE or a\n" +
			"container such as shop/web-2. PORT is the TCP port that the task listens on, or a port label. LOCAL\n" +
			"defaults to the same number; \":PORT\" or a label chooses a free one.\n\n" +
			"Each connection goes through the API to a healthy allocation, so forwarding survives updates. An\n" +
			"allocation on the host network offers only the ports that its job declares. The command needs\n" +
			"the capability alloc-exec on the job, and runs until you interrupt it.",
		Example: "cluster port-forward shop/db 5432\ncluster port-forward web 8080:80 :metrics\ncluster port-forward -job -group cache shop 6379",
		Flags: []cli.Flag{
			&cli.StringSliceFlag{Name: "listen", Usage: "listen on the local `IP` address, where anyone who can connect gets your access (repeatable; default: 127.0.0.1 and ::1)"},
			&cli.BoolFlag{Name: "job", Usage: "SERVICE is a job; its unhealthy allocations are also used if it has no others"},
			&cli.StringFlag{Name: "group", Usage: "use only the allocations of group `NAME`"},
			target.ProjectFlag(), cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: forwardPorts,
	})
}

// portSpec is a [LOCAL:]PORT argument.
type portSpec struct {
	local  uint16 // 0 chooses a free port
	remote string // a number or label
}

func parsePortSpec(text string) (spec portSpec, err error) {
	invalid := fmt.Errorf("read port %q: expected PORT or LOCAL:PORT, with numbers from 1 to 65535, such as 5432 or 15432:5432; PORT may be a label", cli.TruncateInput(text))
	local, remote, both := strings.Cut(text, ":")
	if !both {
		local, remote = "", text
	}
	if strings.Trim(remote, "0123456789") == "" {
		number, err := strconv.ParseUint(remote, 10, 16)
		if err != nil || number == 0 {
			return spec, invalid
		}
		if remote = strconv.FormatUint(number, 10); !both {
			local = remote
		}
	}
	number, err := strconv.ParseUint(cmp.Or(local, "0"), 10, 16)
	if err != nil || strings.ContainsAny(remote, ":/") || remote[0] == '-' {
		return spec, invalid
	}
	return portSpec{uint16(number), remote}, nil
}

// listenAddresses returns the addresses of -listen. optional is the one that a host may lack.
func listenAddresses(c *cli.Context) (all []netip.Addr, optional netip.Addr, err error) {
	if _, err := netip.ParseAddr(c.String("address")); err == nil || c.String("address") == "localhost" {
		return nil, optional, fmt.Errorf("read -address: it selects the agent, by a URL: to change the local address, use -listen %s", c.String("address"))
	}
	texts := c.StringSlice("listen")
	if len(texts) == 0 {
		texts = []string{"localhost"}
	}
	for _, text := range texts {
		if text == "localhost" {
			all, optional = append(all, netip.AddrFrom4([4]byte{127, 0, 0, 1}), netip.IPv6Loopback()), netip.IPv6Loopback()
			continue
		}
		address, err := netip.ParseAddr(text)
		if err != nil {
			return nil, optional, fmt.Errorf("read -listen %q: expected an IP address, such as 0.0.0.0, or localhost", cli.TruncateInput(text))
		}
		all = append(all, address.Unmap())
	}
	return all, optional, nil
}

// forwardedPort is a local listener, and the output of -json.
type forwardedPort struct {
	Local    string // its address
	Port     string // of the allocations
	listener net.Listener
}

// listenForPorts opens the listeners. The caller must close them, also after an error.
func listenForPorts(c *cli.Context, specs []portSpec, addresses []netip.Addr, optional netip.Addr) (ports []forwardedPort, err error) {
	for _, spec := range specs {
		for _, address := range addresses {
			network := "tcp6"
			if address.Is4() {
				network = "tcp4"
			}
			listener, err := net.Listen(network, netip.AddrPortFrom(address, spec.local).String())
			if err != nil && address == optional {
				if probe, probeErr := net.Listen(network, "[::1]:0"); probeErr == nil { // IPv6 works, so "localhost" may lead elsewhere
					probe.Close()
					c.Out.Warn("%v: connect to 127.0.0.1, not to localhost", err)
				}
				continue
			}
			if err != nil {
				return ports, fmt.Errorf("%w: choose another local port with LOCAL:%s, or any free one with :%[2]s", err, spec.remote)
			}
			spec.local = uint16(listener.Addr().(*net.TCPAddr).Port)
			ports = append(ports, forwardedPort{listener.Addr().String(), spec.remote, listener})
		}
	}
	return ports, nil
}

func forwardPorts(c *cli.Context, client *api.Client) error {
	var specs []portSpec
	for _, text := range c.Args().Tail() {
		spec, err := parsePortSpec(text)
		if err != nil {
			return err
		}
		specs = append(specs, spec)
	}
	addresses, optional, err := listenAddresses(c)
	if err != nil {
		return err
	}
	// Stale reads keep forwarding working without a leader.
	f := &portForwarder{client: client, query: api.Query{Namespace: c.Namespace(cluster.DefaultNamespace), Stale: true}, out: c.Out, quiet: c.WantsStructured()}
	f.name = api.ForwardName{Name: c.Args().First(), Job: c.Bool("job"), Group: c.String("group")}
	targets, err := f.resolve(c)
	if err != nil {
		return err
	}
	f.name = targets.Resolved
	ports, err := listenForPorts(c, specs, addresses, optional)
	var connections sync.WaitGroup
	defer connections.Wait()
	for _, p := range ports {
		defer p.listener.Close()
	}
	if err == nil {
		err = printForwardedPorts(c, f, ports, addresses, targets)
	}
	if err != nil {
		return err
	}
	for _, p := range ports {
		connections.Go(func() { f.accept(c.Ctx(), p, &connections) })
	}
	<-c.Ctx().Done()
	return nil
}

// resolve asks the servers for the name, and then tries it as that of a project's service or container.
func (f *portForwarder) resolve(c *cli.Context) (targets *api.ForwardTargets, err error) {
	if !c.IsSet("project") {
		targets, err = f.client.ForwardTargets(c.Ctx(), f.name, f.query)
		if cluster.CodeOf(err) == cluster.CodeNotFound { // the server may lag behind a job that was just registered
			targets, err = f.client.ForwardTargets(c.Ctx(), f.name, api.Query{Namespace: f.query.Namespace})
		}
		if code := cluster.CodeOf(err); code != cluster.CodeNotFound && code != cluster.CodeInvalid || f.name.Job {
			return targets, err
		}
	}
	t, nameErr := target.ResolveArgument(c, f.client)
	if nameErr != nil && !strings.Contains(f.name.Name, "/") {
		return nil, cmp.Or(err, nameErr)
	}
	if nameErr != nil {
		return nil, nameErr
	}
	service, err := t.OnlyService()
	if err != nil {
		return nil, err
	}
	f.name.Name, f.name.Job, f.query.Namespace, f.target = service.Job.ID, true, t.Namespace, t
	if t.Container != "" {
		allocs, err := f.selectedAllocs(c.Ctx())
		if err == nil && len(allocs) == 0 {
			err = t.ErrNoContainer(c)
		}
		if err != nil {
			return nil, err
		}
		f.name.Group = allocs[0].TaskGroup
	}
	return f.client.ForwardTargets(c.Ctx(), f.name, api.Query{Namespace: t.Namespace})
}

// selectedAllocs returns the allocations of the container that the user has named.
func (f *portForwarder) selectedAllocs(ctx context.Context) ([]api.AllocListStub, error) {
	allocs, _, err := f.client.JobAllocations(ctx, f.name.Name, false, f.query)
	return slices.DeleteFunc(allocs, func(a api.AllocListStub) bool { return !f.target.Selects(a) }), err
}

func printForwardedPorts(c *cli.Context, f *portForwarder, ports []forwardedPort, addresses []netip.Addr, targets *api.ForwardTargets) error {
	for _, address := range addresses {
		if !address.IsLoopback() {
			c.Out.Warn("other hosts that can connect to %s reach %s without a token", address, f.subject())
		}
	}
	if len(targets.Allocations) == 0 {
		c.Out.Warn("%s has no healthy container yet: each connection waits up to %s for one", f.subject(), forwardWait)
	}
	if c.WantsStructured() {
		return c.PrintStructured(ports)
	}
	for _, p := range ports {
		c.Out.Line("Forwarding from %s to port %s of %s", p.Local, p.Port, f.subject())
	}
	return nil
}

// portForwarder forwards local connections to the allocations of one service or group.
type portForwarder struct {
	client *api.Client
	name   api.ForwardName
	target *target.Target // nil if the servers have resolved the name
	query  api.Query
	quiet  bool // standard output is for -json

	mu      sync.Mutex // guards out and current
	out     *cli.Output
	current cluster.ID // the allocation of the latest connection
}

func (f *portForwarder) subject() string {
	if f.target != nil {
		return f.target.Name
	}
	if f.name.Job {
		return fmt.Sprintf("job %q", f.name.Name)
	}
	return fmt.Sprintf("service %q", f.name.Name)
}

func (f *portForwarder) warn(ctx context.Context, p forwardedPort, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if ctx.Err() == nil {
		f.out.Warn("connection to %s: %v", p.Local, err)
	}
}

// accept forwards the port's connections until its listener is closed.
func (f *portForwarder) accept(ctx context.Context, p forwardedPort, connections *sync.WaitGroup) {
	for {
		local, err := p.listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil { // such as too many open files
			f.warn(ctx, p, err)
			time.Sleep(forwardRetryDelay)
			continue
		}
		connections.Go(func() {
			defer local.Close()
			remote, err := f.dial(ctx, p.Port)
			if err == nil {
				err = remote.Relay(ctx, local)
			} else {
				local.(*net.TCPConn).SetLinger(0) // a reset is the closest to a refused connection
			}
			if err != nil {
				f.warn(ctx, p, err)
			}
		})
	}
}

// dial connects to the best allocation that accepts. It waits while there is none.
func (f *portForwarder) dial(ctx context.Context, port string) (*api.ForwardedConn, error) {
	for deadline := time.Now().Add(forwardWait); ; {
		conn, retry, err := f.dialOnce(ctx, port)
		if !retry || time.Now().After(deadline) {
			return conn, err
		}
		if !timeutil.Sleep(ctx, forwardRetryDelay) {
			return nil, ctx.Err()
		}
	}
}

// dialOnce tries each allocation once. retry reports whether the failure is likely to pass.
func (f *portForwarder) dialOnce(ctx context.Context, port string) (conn *api.ForwardedConn, retry bool, err error) {
	listCtx, cancel := context.WithTimeout(ctx, forwardDialTimeout)
	targets, err := f.client.ForwardTargets(listCtx, f.name, f.query)
	if err == nil && f.target != nil && f.target.Container != "" {
		var allocs []api.AllocListStub
		allocs, err = f.selectedAllocs(listCtx)
		targets.Allocations = slices.DeleteFunc(targets.Allocations, func(id cluster.ID) bool {
			return !slices.ContainsFunc(allocs, func(a api.AllocListStub) bool { return a.ID == id })
		})
	}
	cancel()
	if err != nil {
		return nil, cluster.CodeOf(err) == cluster.CodeUnavailable, err
	}
	retry, err = true, fmt.Errorf("%s has no healthy container: `cluster why NAME` shows the cause", f.subject())
	for _, id := range targets.Allocations {
		dialCtx, cancel := context.WithTimeoutCause(ctx, forwardDialTimeout, cluster.Errorf(cluster.CodeUnavailable, "connect to allocation %s: timed out", id.Short()))
		conn, dialErr := f.client.DialAllocation(dialCtx, id, port, api.Query{Namespace: f.query.Namespace})
		cancel()
		if dialErr == nil {
			f.announce(ctx, id)
			return conn, false, nil
		}
		if code := cluster.CodeOf(dialErr); retry { // keep the first lasting error
			err, retry = dialErr, code == cluster.CodeConflict || code == cluster.CodeNotFound || code == cluster.CodeUnavailable
		}
	}
	return nil, retry, err
}

// announce reports a change of allocation.
func (f *portForwarder) announce(ctx context.Context, id cluster.ID) {
	f.mu.Lock()
	changed := id != f.current
	f.current = id
	f.mu.Unlock()
	if !changed || f.quiet {
		return
	}
	name := "allocation " + id.Short()
	if a, _, err := f.client.Allocation(ctx, id, f.query); err == nil && a.Job.ProjectName() != "" {
		name = a.ContainerName("") + " on " + a.NodeName
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.out.Line("Connected to %s", name)
}
