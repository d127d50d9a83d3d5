// This file wires up the client, which runs allocations.

package agent

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/agent/artifact"
	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/agent/internal/imagedist"
	"github.com/cluster/cluster/agent/internal/metricarchive"
	"github.com/cluster/cluster/agent/internal/serverclient"
	"github.com/cluster/cluster/agent/internal/storage/autobackup"
	"github.com/cluster/cluster/agent/internal/storage/shares"
	"github.com/cluster/cluster/agent/internal/taskapi"
	"github.com/cluster/cluster/agent/network"
	"github.com/cluster/cluster/agent/supervise"
	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/route"
	"github.com/cluster/cluster/internal/text/bytesize"
	"github.com/cluster/cluster/server/api"
)

func (a *agent) openClient() error {
	c := a.cfg
	if !c.Client.Enabled.On() {
		return nil
	}
	for _, controller := range a.supervisor.Mode().Missing {
		a.logger.Warn("cannot enforce all resource limits", "why", cluster.MissingCgroupWarning(controller))
	}
	client, err := api.New(api.Config{HTTP: a.localListener.HTTPClient()})
	if err != nil {
		return err
	}
	clientConfig := serverclient.Config{API: client, Self: a.id, Servers: a.directory.Servers, Beater: a.dialer.HeartbeatClient, OnIngress: a.ingress.Apply}
	if a.server != nil {
		clientConfig.LocalHeartbeat = a.server.Heartbeat
	}
	a.serverClient = serverclient.New(clientConfig)
	if err := a.openNetworks(); err != nil {
		return err
	}
	if a.images != nil {
		err := a.images.Open(imagedist.Config{
			Dir: a.dir.Images(), Self: a.id, Members: a.directory.Members, API: client, Transport: a.transport, Logger: a.logger,
		})
		if err != nil {
			return err
		}
	}
	if a.projects != nil {
		a.projects.SetAPI(client)
	}
	var networks work.Networks
	var routes func() []netip.Prefix
	var firewallWarning func() string
	if a.networks != nil {
		networks, routes, firewallWarning = a.networks, a.networks.Routes, a.networks.FirewallWarning
		a.openOverlay()
	}
	var taskAPI work.TaskAPI
	if !a.simulated {
		taskAPI = taskapi.Server{API: a.api, Logger: a.logger}
	}
	artifacts := artifactConfig(c.Client.Artifact)
	if a.images != nil {
		artifacts.ImageLayers = a.images.ReadLayers
	}
	var dataDirs []string
	if !a.simulated {
		dataDirs = []string{string(a.dir), a.dir.Supervisor(), a.dir.Containers(), a.dir.Images()}
	}
	a.metricArchive = metricarchive.New(metricarchive.Config{
		Dir: a.dir.Metrics(), Now: a.clock.Now, Logger: a.logger,
		Ingress: func(ctx context.Context) (route.IngressState, bool) { return a.ingress.Controller().ProxyState(ctx) },
		Volumes: func() []cluster.Volume { return a.client.Volumes() },
	})
	reserved := c.Client.Reserved
	logRetentionBytes, _ := bytesize.ParseBinary(c.Client.LogRetentionSize) // validated
	a.client, err = work.Open(work.Config{
		Dir: a.dir.Client(), AllocDir: a.dir.Allocs(), NodeID: a.id, Name: c.Name, Datacenter: c.Datacenter,
		NodePool: c.Client.NodePool, NodeClass: c.Client.NodeClass, Meta: c.Client.Meta,
		HTTPAddr: a.advertised.HTTP, TLSEnabled: a.cfg.Remote(), Address: a.advertised.Tasks.String(),
		Total:          cluster.Capacity{CPU: c.Client.CPUTotalCompute, MemoryMB: c.Client.MemoryTotalMB, DiskMB: c.Client.DiskTotalMB},
		Clock:          a.clock,
		MemoryLimit:    supervise.MemoryLimit(a.supervisorPID),
		Reserved:       cluster.Capacity{CPU: reserved.CPU, MemoryMB: reserved.MemoryMB, DiskMB: reserved.DiskMB},
		ReservedCores:  cluster.ParseCoreList(string(reserved.Cores)),
		ReservedPorts:  reserved.ReservedPorts,
		MinDynamicPort: c.Client.MinDynamicPort, MaxDynamicPort: c.Client.MaxDynamicPort,
		Attributes:       a.attributes(),
		DetectAttributes: a.detectAttributes,
		ClusterID:        a.identity.Cluster(),
		Drivers:          a.drivers, OtherNames: a.driverAliases, Control: a.serverClient, Movers: a.serverClient.Volumes(), Fence: fenceOf(a.supervisor), StopTasks: c.Dev, MaxKillTimeout: c.Client.MaxKillTimeout,
		GCInterval: c.Client.GCInterval, GCMaxAllocs: c.Client.GCMaxAllocs, GCDiskUsage: c.Client.GCDiskUsage, Logger: a.logger,
		LogRetention: c.Client.LogRetention, LogRetentionBytes: logRetentionBytes,
		MaxGracePeriod:  c.Client.MaxGracePeriod,
		StopPolicies:    stopPoliciesOf(a.supervisor),
		BootID:          os.Getenv(envBootID),
		Volumes:         hostVolumes(&c),
		HostNetworks:    hostNetworks(&c),
		VolumeDir:       a.dir.Volumes(),
		Replicas:        a.openReplicas(),
		Shares:          a.openShares(),
		DataDirs:        dataDirs,
		Networks:        networks,
		Routes:          routes,
		TaskAPI:         taskAPI,
		FirewallWarning: firewallWarning,
		Resolvers:       func() []netip.Addr { return a.networks.Resolvers() },
		MachineFiles:    c.Client.Template.DisableFileSandbox,
		Artifacts:       artifacts,
		OnUsage:         a.metricArchive.Record,

		RelaxedHeartbeat: a.dialer.HeartbeatTimes,
	})
	return err
}

// attributes returns the node attributes that the agent adds to the host's fingerprint.
func (a *agent) attributes() map[string]string {
	all := map[string]string{"cluster.version": a.version, "cluster.processes": a.supervisor.Mode().String()}
	autobackup.BlockOf(a.cfg.Client.Backup).SetAttributes(all)
	if missing := a.supervisor.Mode().Missing; len(missing) > 0 {
		all[cluster.AttributeMissingCgroups] = strings.Join(missing, ",")
	}
	if !a.simulated {
		all[cluster.AttributeShares] = shares.Types()
	}
	if a.networks != nil && !network.HasNftables() {
		all[cluster.AttributeNftables] = "false"
	}
	if a.images != nil {
		all[cluster.AttributeImages] = "1"
		all[cluster.AttributeStandbyImages] = fmt.Sprint(a.standby.Enabled())
	}
	maps.Copy(all, a.ingress.Attributes())
	return all
}

// detectAttributes returns the node attributes that can change while the agent runs.
func (a *agent) detectAttributes(ctx context.Context) map[string]string {
	if a.simulated {
		return nil
	}
	return a.restic.Attributes(ctx)
}

// endpoints returns the service endpoints on this node.
func (a *agent) endpoints() []cluster.Endpoint {
	if a.client == nil {
		return nil
	}
	return a.client.Endpoints()
}

// hostVolumes returns the configured host volumes, or nil if the node is not a client.
func hostVolumes(c *config.Agent) []cluster.HostVolume {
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

// hostNetworks returns the configured host networks.
func hostNetworks(c *config.Agent) []cluster.HostNetwork {
	var all []cluster.HostNetwork
	for _, name := range slices.Sorted(maps.Keys(c.Client.HostNetworks)) {
		n := c.Client.HostNetworks[name]
		all = append(all, cluster.HostNetwork{Name: name, CIDR: n.CIDR, Interface: n.Interface, ReservedPorts: n.ReservedPorts})
	}
	return all
}

// runClient reports readiness to the supervisor and runs the client, if the node has one. It fails
// when the supervisor exits.
func (a *agent) runClient(ctx context.Context) error {
	if err := a.supervisor.Ready(ctx); err != nil && ctx.Err() == nil { // a stop during the start is not a failure
		return fmt.Errorf("notify the supervisor: %w", err)
	}
	group, ctx := errgroup.WithContext(ctx)
	// Exits are forwarded until the client has stopped: with -dev, it stops its tasks and waits for
	// them.
	exitsCtx, stopExits := context.WithCancel(context.WithoutCancel(ctx))
	group.Go(func() error { return a.supervisor.ForwardExits(exitsCtx) })
	group.Go(func() error {
		defer stopExits()
		if a.client == nil {
			<-ctx.Done()
			return nil
		}
		defer a.metricArchive.Flush()
		return wrapRunError("client", a.runTasks(ctx))
	})
	return group.Wait()
}

func artifactConfig(c config.Artifacts) artifact.Config {
	maxDownload, unpacked := c.Limits()
	return artifact.Config{Timeout: c.Timeout, MaxBytes: maxDownload, MaxUnpacked: unpacked, MaxFiles: c.MaxFiles,
		Proxy: artifact.ProxyFunc(c.Proxies(os.Getenv)), ProxyResolvesNames: c.ProxyResolvesNames}
}
