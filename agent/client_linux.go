package agent

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/agent/artifact"
	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/agent/internal/imagedist"
	"github.com/cluster/cluster/agent/internal/ingressctl"
	"github.com/cluster/cluster/agent/internal/serverclient"
	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func (r *running) openClient() error {
	c := r.agent
	if !c.Client.Enabled.On() {
		return nil
	}
	servers, err := api.New(api.Config{HTTP: r.inside.HTTPClient()})
	if err != nil {
		return err
	}
	control := serverclient.Config{API: servers, Self: r.id, Servers: r.directory.Servers, Beater: r.dialer.Beater}
	if r.server != nil {
		control.LocalHeartbeat = r.server.Heartbeat
	}
	r.control = serverclient.New(control)
	if err := r.openNetworks(); err != nil {
		return err
	}
	if r.pushed != nil {
		err := r.pushed.Open(imagedist.Config{
			Dir: r.dir.Images(), Self: r.id, Members: r.directory.Members, API: servers, Transport: r.transport, Logger: r.logger,
		})
		if err != nil {
			return err
		}
	}
	var networks work.Networks
	var routes func() []netip.Prefix
	if r.networks != nil {
		networks, routes = r.networks, r.networks.Routes
		r.openOverlay()
	}
	reserved := c.Client.Reserved
	fetched, unpacked := c.Client.Artifact.Bounds()
	r.client, err = work.Open(work.Config{
		Dir: r.dir.Client(), AllocDir: r.dir.Allocs(), NodeID: r.id, Name: c.Name, Datacenter: c.Datacenter,
		NodePool: c.Client.NodePool, NodeClass: c.Client.NodeClass, Meta: c.Client.Meta,
		HTTPAddr: r.told.HTTP, TLSEnabled: r.agent.Remote(), Address: r.told.Tasks.String(),
		Total:          cluster.Capacity{CPU: c.Client.CPUTotalCompute, MemoryMB: c.Client.MemoryTotalMB, DiskMB: c.Client.DiskTotalMB},
		Reserved:       cluster.Capacity{CPU: reserved.CPU, MemoryMB: reserved.MemoryMB, DiskMB: reserved.DiskMB},
		ReservedCores:  cluster.ParseCoreList(string(reserved.Cores)),
		ReservedPorts:  reserved.ReservedPorts,
		MinDynamicPort: c.Client.MinDynamicPort, MaxDynamicPort: c.Client.MaxDynamicPort,
		Attributes: r.attributes(),
		Drivers:    r.drivers, OtherNames: r.otherNames, Control: r.control, Movers: r.control.Volumes(), Fence: fenceOf(r.supervisor), StopTasks: c.Dev, MaxKillTimeout: c.Client.MaxKillTimeout,
		GCInterval: c.Client.GCInterval, GCMaxAllocs: c.Client.GCMaxAllocs, GCDiskUsage: c.Client.GCDiskUsage, Logger: r.logger,
		BootID:       os.Getenv(envBootID),
		Volumes:      volumesOf(&c),
		HostNetworks: networksOf(&c),
		VolumeDir:    r.dir.Volumes(),
		Networks:     networks,
		Routes:       routes,
		Resolvers:    func() []netip.Addr { return r.networks.Resolvers() },
		MachineFiles: c.Client.Template.DisableFileSandbox,
		Artifacts:    artifact.Config{Timeout: c.Client.Artifact.Timeout, MaxBytes: fetched, MaxUnpacked: unpacked, MaxFiles: c.Client.Artifact.MaxFiles},
	})
	return err
}

// attributes is what jobs find out about this node beside what its machine says.
func (r *running) attributes() map[string]string {
	all := map[string]string{"cluster.version": r.version, "cluster.processes": r.supervisor.Mode().String()}
	if r.pushed != nil {
		all[cluster.AttributeImages] = "1"
	}
	if r.agent.Ingress.Enabled.On() {
		all[cluster.AttributeIngress] = ingressctl.DescribeEntries(&r.agent)
	}
	return all
}

// endpoints are those of all services of this node.
func (r *running) endpoints() []cluster.Endpoint {
	if r.client == nil {
		return nil
	}
	return r.client.Endpoints()
}

// volumesOf are the folders that the configuration offers to jobs, if the node runs any.
func volumesOf(c *config.Agent) []cluster.HostVolume {
	if !c.Client.Enabled.On() {
		return nil
	}
	var all []cluster.HostVolume
	for _, name := range slices.Sorted(maps.Keys(c.Client.HostVolumes)) {
		v := c.Client.HostVolumes[name]
		all = append(all, cluster.HostVolume{Name: name, Path: v.Path, ReadOnly: v.ReadOnly})
	}
	return all
}

// networksOf are the addresses that the configuration has a name for.
func networksOf(c *config.Agent) []cluster.HostNetwork {
	var all []cluster.HostNetwork
	for _, name := range slices.Sorted(maps.Keys(c.Client.HostNetworks)) {
		n := c.Client.HostNetworks[name]
		all = append(all, cluster.HostNetwork{Name: name, CIDR: n.CIDR, Interface: n.Interface, ReservedPorts: n.ReservedPorts})
	}
	return all
}

// runClient says that the agent is ready, and runs the client part if there is one. It ends with the supervisor.
func (r *running) runClient(ctx context.Context) error {
	if err := r.supervisor.Ready(ctx); err != nil {
		return fmt.Errorf("notify the supervisor: %w", err)
	}
	group, ctx := errgroup.WithContext(ctx)
	// Exits are heard until the client part has ended: with -dev it waits for those of the tasks that it ends.
	hearing, deaf := context.WithCancel(context.WithoutCancel(ctx))
	group.Go(func() error { return r.supervisor.Hear(hearing) })
	group.Go(func() error {
		defer deaf()
		if r.client == nil {
			<-ctx.Done()
			return nil
		}
		return named("client", r.client.Run(ctx))
	})
	return group.Wait()
}
