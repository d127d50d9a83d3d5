package drivers

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"slices"

	"github.com/cluster/cluster/agent/artifact"
	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/agent/internal/builder"
	"github.com/cluster/cluster/agent/internal/datadir"
	"github.com/cluster/cluster/agent/internal/imagedist"
	"github.com/cluster/cluster/agent/internal/projectdriver"
	"github.com/cluster/cluster/agent/supervise"
	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/docker"
	"github.com/cluster/cluster/driver/image"
	"github.com/cluster/cluster/driver/jail"
	"github.com/cluster/cluster/driver/rawexec"
	"github.com/cluster/cluster/internal/build/buildjob"
	"github.com/cluster/cluster/internal/policy/containerpolicy"
	"github.com/cluster/cluster/internal/project/syncjob"
)

// Config configures [Open].
type Config struct {
	Agent      *config.Agent
	Dir        datadir.Dir
	Supervisor *supervise.Client
	// Resolvers returns the DNS servers for containers, given the gateways of the engine's network.
	Resolvers func(gateways []netip.Addr) ([]netip.Addr, error)
	// ShareDNSPort frees port 53 of those addresses for containers on the host network.
	ShareDNSPort func() error
	Images       *imagedist.Distributor // need not be open yet
	Fetcher      *artifact.Fetcher      // for the downloads of image builds and projects
	Logger       *slog.Logger
}

// Set holds the drivers of a node.
type Set struct {
	Drivers    map[string]driver.Driver // by name, including aliases
	Aliases    map[string]string        // maps an alias to the name of its driver
	Supervisor Supervisor
	Builder    *builder.Driver       // nil if a custom driver has its name
	Projects   *projectdriver.Driver // likewise
	Standby    *imagedist.Standby
	// Migration is non-nil if container volumes must first be copied to another engine. The caller
	// must run it.
	Migration *Migration

	cfg Config
}

// Open creates the built-in drivers and the custom drivers of this binary.
func Open(c Config) (*Set, error) {
	s := &Set{cfg: c}
	if err := s.open(); err != nil {
		return nil, err
	}
	return s, nil
}

// open creates the drivers. Tasks of raw_exec are children of the supervisor.
func (s *Set) open() error {
	client := s.cfg.Supervisor
	rawOptions, ignored, err := rawexec.DecodeOptions(s.cfg.Agent.Plugins.RawExec.Config)
	if err != nil {
		return fmt.Errorf(`read plugin "raw_exec": %w`, err)
	}
	s.warnIgnored("raw_exec", ignored)
	core := work.CoreMHz(s.cfg.Agent.Client.CPUTotalCompute)
	raw := rawexec.New(rawexec.Config{Processes: Processes{client}, Options: rawOptions, CoreMHz: core, Environ: os.Environ()})
	dockerOptions, ignored, err := docker.DecodeOptions(s.cfg.Agent.Plugins.Docker.Config)
	if err != nil {
		return fmt.Errorf(`read plugin "docker": %w`, err)
	}
	s.warnIgnored("docker", ignored)
	s.warnOfMissingCaps(dockerOptions.AllowCaps)
	id, err := s.cfg.Dir.NodeID()
	if err != nil {
		return err
	}
	if s.Standby, err = imagedist.OpenStandby(s.cfg.Dir.StandbyImages(), s.cfg.Images); err != nil {
		s.cfg.Logger.Warn("cannot read all records of standby images; those images are fetched again", "err", err)
	}
	var logins *image.Logins
	if s.cfg.Images != nil {
		logins = s.cfg.Images.OpenLogins(s.cfg.Dir.ImageAccess())
	}
	sup := Supervisor{client, []*rawexec.Driver{raw}}
	containers, err := s.openContainers(docker.Config{
		Options: dockerOptions, Dir: s.cfg.Dir.Docker(), NodeID: id, CoreMHz: core, Resolvers: s.cfg.Resolvers, ShareDNSPort: s.cfg.ShareDNSPort,
		Neighbours: s.cfg.Images, Standby: s.Standby, Logins: logins, Logger: s.cfg.Logger,
	}, &sup)
	if err != nil {
		return err
	}
	s.Drivers = map[string]driver.Driver{"raw_exec": raw, "docker": containers}
	for name, plugin := range s.cfg.Agent.Plugins.Jails() {
		options, err := jail.DecodeOptions(plugin.Config)
		if err != nil {
			return fmt.Errorf(`read plugin %q: %w`, name, err)
		}
		drv := jail.New(jail.Config{Name: name, Options: options, Processes: Processes{client}})
		s.Drivers[name], sup.processDrivers = drv, append(sup.processDrivers, drv.Driver)
	}
	rawOptions.Enabled = true // custom drivers share the other raw_exec options
	for _, plugin := range s.cfg.Agent.Drivers {
		host := driver.Host{NodeID: id, Dir: s.cfg.Dir.Driver(plugin.Name), Logger: s.cfg.Logger}
		host.Processes = func(command func(driver.Task) (driver.Command, error), programs ...string) driver.Driver {
			drv := rawexec.New(rawexec.Config{Name: plugin.Name, Command: command, Programs: programs,
				Processes: Processes{client}, Options: rawOptions, CoreMHz: core, Environ: os.Environ()})
			sup.processDrivers = append(sup.processDrivers, drv)
			return drv
		}
		if s.Drivers[plugin.Name], err = s.openDriver(plugin, host); err != nil {
			return fmt.Errorf("open driver %q: %w", plugin.Name, err)
		}
	}
	if s.Drivers[buildjob.Driver] == nil && s.cfg.Images != nil {
		s.openBuilder(dockerOptions, logins, containers, &sup)
	}
	if s.Drivers[syncjob.Driver] == nil {
		s.Projects = projectdriver.New(projectdriver.Config{Dir: s.cfg.Dir.ProjectRuns(), Processes: Processes{client}, Fetcher: s.cfg.Fetcher, Logger: s.cfg.Logger})
		s.Drivers[syncjob.Driver], sup.processDrivers = s.Projects, append(sup.processDrivers, s.Projects.Tasks)
	}
	s.Aliases = map[string]string{}
	for _, name := range docker.CompatibleDrivers {
		if s.Drivers[name] == nil { // a custom driver may have this name
			s.Drivers[name], s.Aliases[name] = s.Drivers["docker"], "docker"
		}
	}
	s.Supervisor = sup
	return nil
}

// openBuilder creates the driver of image builds. containers is the driver of other containers.
func (s *Set) openBuilder(options docker.Options, logins *image.Logins, containers driver.Driver, sup *Supervisor) {
	engine, _ := containers.(*docker.Driver)
	disabled := func() error {
		switch {
		case options.DisableBuilds:
			return errors.New(`disabled: remove disable_builds from the node's plugin "docker" config`)
		case !slices.Contains(options.AllowRuntimes, "runc"): // the operator wants a stronger sandbox than the built-in runtime
			return errors.New(`disabled: allow_runtimes in the node's plugin "docker" config lacks runc`)
		case engine != nil && engine.Networks() != nil:
			return errors.New("disabled: the node's Docker Engine is remote, rootless or uses userns-remap, and builds would run as root on this host")
		}
		return nil
	}
	s.Builder = builder.New(builder.Config{Dir: s.cfg.Dir.Builds(), Processes: Processes{sup.Client}, Options: options, Disabled: disabled,
		Peers: s.cfg.Images, Logins: logins, Blobs: s.cfg.Images.Blobs, ReclaimSpace: s.cfg.Images.ReclaimSpace, Fetcher: s.cfg.Fetcher, Logger: s.cfg.Logger})
	s.cfg.Images.SetBuildCache(s.Builder)
	s.Drivers[buildjob.Driver], sup.processDrivers = s.Builder, append(sup.processDrivers, s.Builder.Steps)
}

// openDriver creates a custom driver.
func (s *Set) openDriver(plugin driver.Plugin, host driver.Host) (drv driver.Driver, err error) {
	host.Options, err = plugin.DecodeOptions(s.cfg.Agent.Plugins.Others[plugin.Name].Config)
	if err != nil {
		return nil, err
	}
	if err := os.MkdirAll(host.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("create its directory: %w", err)
	}
	drv, err = plugin.Open(host)
	if err == nil && drv == nil {
		return nil, errors.New("its Open returned neither a driver nor an error")
	}
	return drv, err
}

func (s *Set) warnIgnored(plugin string, options []string) {
	for _, option := range options {
		s.cfg.Logger.Warn("option is not supported yet and has no effect", "plugin", plugin, "option", option)
	}
}

// warnOfMissingCaps warns if allow_caps was probably meant to add to the default list.
func (s *Set) warnOfMissingCaps(allowed []string) {
	if missing := containerpolicy.MissingCaps(allowed, containerpolicy.DefaultCaps()); len(missing) > 0 {
		s.cfg.Logger.Warn("allow_caps lacks default capabilities, so all containers on this node run without them; "+
			"unless that is intended, set "+containerpolicy.AllowCapsSetting(allowed, missing), "plugin", "docker")
	}
}

// Supervisor is the connection to the agent's supervisor, with the drivers whose tasks it runs.
type Supervisor struct {
	*supervise.Client
	processDrivers []*rawexec.Driver
}

// ForwardExits forwards task exits to the drivers; see [ForwardExits].
func (s Supervisor) ForwardExits(ctx context.Context) error {
	return ForwardExits(ctx, s.Client, s.processDrivers...)
}
