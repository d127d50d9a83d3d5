// This file runs a controller with the node's own ingress block, or else with the cluster's settings.

package ingressctl

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/atomicfile"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
	"github.com/cluster/cluster/server/api"
)

// restartDelay is the pause before a controller that has failed is started again.
const restartDelay = 5 * time.Second

// Manager replaces the node's controller when the cluster's settings change. The proxy keeps serving
// meanwhile, as in an agent restart. While the node has no ingress, the manager has no goroutine. It is
// safe for concurrent use.
type Manager struct {
	file   *config.Agent
	cache  string // the file with the cluster's settings, for a start while no server is reachable
	logger *slog.Logger

	effective  atomic.Pointer[config.Agent]
	controller atomic.Pointer[Controller]

	mu        sync.Mutex // guards the fields below
	wanted    api.IngressSettings
	spawn     func()             // starts follow; nil until Start
	following bool               // follow is running
	interrupt context.CancelFunc // stops the controller of outdated settings; may be nil
}

// NewManager returns a manager with the settings that were last cached in dir.
func NewManager(file *config.Agent, dir string, logger *slog.Logger) *Manager {
	m := &Manager{file: file, cache: filepath.Join(dir, "settings.json"), logger: logger}
	if err := atomicfile.ReadJSON(m.cache, &m.wanted); err != nil && !errors.Is(err, fs.ErrNotExist) {
		m.wanted = api.IngressSettings{}
		logger.Warn("cannot read the cached ingress settings; they are applied once a server responds", "err", err)
	}
	m.effective.Store(withSettings(file, m.wanted))
	return m
}

func hasOwnBlock(file *config.Agent) bool { return file.Ingress.Enabled != config.RoleUnset }

// withSettings returns the configuration that a node runs its ingress with.
func withSettings(file *config.Agent, s api.IngressSettings) *config.Agent {
	if !s.Enabled || hasOwnBlock(file) || !file.Client.Enabled.On() {
		return file
	}
	next := *file
	in, ports := &next.Ingress, s.Ports()
	in.Enabled, in.Address, in.HTTP, in.HTTPS = config.RoleOn, s.VirtualIP, ports[0].Port, ports[1].Port
	in.Entries = map[string]config.Entry{}
	for name, port := range s.TCP {
		in.Entries[name] = config.Entry{Port: port, Protocol: "tcp"}
	}
	if s.Email != "" {
		in.ACME.Enabled, in.ACME.Email = config.RoleOn, s.Email
	}
	if s.UsesInternalCA() {
		in.Domains = []string{s.Domain}
	}
	return &next
}

// Block returns the ingress block that is in effect. The caller must not modify it.
func (m *Manager) Block() *config.Ingress { return &m.effective.Load().Ingress }

// Controller returns nil while the node has no ingress.
func (m *Manager) Controller() *Controller { return m.controller.Load() }

// Attributes returns the node attributes that describe the ingress block in effect.
func (m *Manager) Attributes() map[string]string {
	all, agent := map[string]string{}, m.effective.Load()
	if agent.Ingress.Enabled.On() {
		all[cluster.AttributeIngress], all[cluster.AttributeIngressPorts] = describeEntries(agent), describePorts(agent)
	}
	if hasOwnBlock(agent) && agent == m.file {
		all[api.AttributeIngressSettings] = api.IngressFromFile
	}
	return all
}

// Start runs the ingress until ctx is done, in goroutines that it passes to spawn. Apply can call spawn
// too. cfg.Agent is ignored.
func (m *Manager) Start(ctx context.Context, cfg Config, spawn func(func() error)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.spawn = func() { spawn(func() error { return m.follow(ctx, cfg) }) }
	m.following = true
	m.spawn()
}

// Apply takes the cluster's current settings. It does not wait for the proxy, and must not be called
// concurrently with itself.
func (m *Manager) Apply(s api.IngressSettings) {
	m.mu.Lock()
	unchanged := s.Digest() == m.wanted.Digest()
	m.wanted = s
	spawn, interrupt := m.spawn, m.interrupt
	needsStart := !unchanged && !m.following && spawn != nil && !hasOwnBlock(m.file)
	m.following = m.following || needsStart
	m.mu.Unlock()
	switch {
	case unchanged:
	case m.file.Ingress.Enabled.On(): // the proxy then keeps serving when the block is removed
		m.save(s)
	case needsStart:
		spawn()
	case interrupt != nil:
		interrupt()
	}
}

func (m *Manager) save(s api.IngressSettings) {
	err := os.MkdirAll(filepath.Dir(m.cache), 0o700)
	if err == nil {
		err = atomicfile.WriteJSONConcurrent(m.cache, s, atomicfile.SyncFile)
	}
	if err != nil {
		m.logger.Warn("cannot cache the ingress settings for use while no server is reachable", "err", err)
	}
}

// follow applies the wanted settings until the ingress is disabled or ctx is done. Only the node's own
// block can make it fail, because the cluster's settings must not stop every agent.
func (m *Manager) follow(ctx context.Context, cfg Config) error {
	if m.file.Ingress.Enabled.On() {
		cfg.Agent = m.file
		return m.runController(ctx, cfg)
	}
	for ctx.Err() == nil {
		current, interrupt := context.WithCancel(ctx)
		m.mu.Lock()
		s := m.wanted
		m.interrupt = interrupt
		m.mu.Unlock()
		cfg.Agent = withSettings(m.file, s)
		m.effective.Store(cfg.Agent)
		wakeup.Send(cfg.Changed)
		if cfg.Agent.Ingress.Enabled.On() {
			m.serve(current, cfg, s)
		} else {
			m.controller.Store(nil)
			removeLeftovers(ctx, cfg.Supervisor, cfg.Dir, m.logger)
			if !hasOwnBlock(m.file) {
				cfg.SetAttributes(map[string]string{cluster.AttributeIngress: "", cluster.AttributeIngressPorts: "", api.AttributeIngressSettings: ""})
			}
		}
		interrupt()
		if !cfg.Agent.Ingress.Enabled.On() && m.stopFollowing(s) {
			break
		}
	}
	return nil
}

// stopFollowing reports whether the applied settings are still wanted. Apply then starts follow again.
func (m *Manager) stopFollowing(applied api.IngressSettings) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.following = applied.Digest() != m.wanted.Digest()
	return !m.following
}

// serve runs a controller with the cluster's settings until ctx is done, or it has failed.
func (m *Manager) serve(ctx context.Context, cfg Config, s api.IngressSettings) {
	m.save(s)
	cfg.SetAttributes(m.Attributes()) // servers give certificates only to ingress nodes
	cfg.defaultDomain = s.Domain
	cfg.configured = sync.OnceFunc(func() { cfg.SetAttributes(map[string]string{api.AttributeIngressSettings: s.Digest()}) })
	if err := m.runController(ctx, cfg); err != nil && ctx.Err() == nil {
		m.logger.Error("cannot run the ingress; retrying", "err", err)
		timeutil.Sleep(ctx, restartDelay)
	}
}

func (m *Manager) runController(ctx context.Context, cfg Config) error {
	controller, err := New(cfg)
	if err != nil {
		return err
	}
	m.controller.Store(controller)
	return controller.Run(ctx)
}
