// Package hostreboot tells the leader about the host's boot, and reboots the host for it.
//
// Only the main process of the enabled unit cluster.service reboots its host. An agent in a terminal, a
// container or a test does not own the host, and would not start again.
package hostreboot

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/hosthealth"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/web"
)

const (
	unit             = "cluster.service"
	systemctlTimeout = 20 * time.Second
	// refusalTTL is how long the unit's properties are reused. The leader asks several times a second.
	refusalTTL = 5 * time.Second
	// shutdownDelay is how long the host may take to start its shutdown, as while an inhibitor delays it.
	shutdownDelay = time.Minute
)

// Rebooter serves api.HostBootRead and api.HostReboot. It is safe for concurrent use.
type Rebooter struct {
	bootID    string
	pids      []int // either can be the unit's main process
	logger    *slog.Logger
	systemctl func(args ...string) (string, error)

	mu        sync.Mutex // guards what follows, and is held while systemctl runs
	rebootAt  time.Time  // when the host accepted the request to reboot, or zero
	refusal   string
	checkedAt time.Time
}

// New returns the rebooter of an agent, which is a child of its supervisor unless that is a service too.
func New(bootID string, supervisorPID int, logger *slog.Logger) *Rebooter {
	return &Rebooter{bootID: bootID, pids: []int{os.Getpid(), supervisorPID}, logger: logger, systemctl: systemctl}
}

// systemctl is not canceled with its request, because the shutdown ends that.
func systemctl(args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), systemctlTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "systemctl", args...)
	cmd.Env = append(os.Environ(), "SYSTEMCTL_SKIP_AUTO_SOFT_REBOOT=1") // a soft reboot keeps the kernel and the boot ID
	output, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("systemctl %s: %w: %s", args[0], err, strings.TrimSpace(string(output)))
	}
	return string(output), nil
}

// Register adds the routes.
func (r *Rebooter) Register(mux *http.ServeMux) {
	mux.HandleFunc("GET "+api.HostBootRead.Path, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		json.NewEncoder(w).Encode(r.boot()) // fails only if the caller has disconnected
	})
	mux.HandleFunc("PUT "+api.HostReboot.Path, func(w http.ResponseWriter, request *http.Request) {
		if err := r.reboot(request.URL.Query().Get("boot_id")); err != nil {
			web.WriteError(w, err)
		}
	})
}

func (r *Rebooter) boot() api.HostBoot {
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.checkedAt) >= refusalTTL {
		r.refusal, r.checkedAt = r.checkUnit(), time.Now()
		if !r.rebootAt.IsZero() && time.Since(r.rebootAt) >= shutdownDelay && r.refusal == "" && !r.isStopping() {
			r.logger.Warn("the host accepted the request to reboot, but has not started to shut down")
			r.rebootAt = time.Time{}
		}
	}
	return api.HostBoot{ID: r.bootID, Required: hosthealth.RebootRequired(os.DirFS("/")), Rebooting: !r.rebootAt.IsZero(), Refusal: r.refusal}
}

// reboot does nothing if the host has rebooted since the caller read bootID, or is about to.
func (r *Rebooter) reboot(bootID string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if bootID != r.bootID || !r.rebootAt.IsZero() {
		return nil
	}
	if refusal := r.checkUnit(); refusal != "" {
		return cluster.Errorf(cluster.CodeRejected, "%s", refusal)
	}
	r.logger.Info("rebooting the host, as the leader has requested")
	if _, err := r.systemctl("reboot"); err != nil && !r.isStopping() {
		return cluster.Errorf(cluster.CodeRejected, "%w", err)
	}
	r.rebootAt = time.Now()
	return nil
}

func (r *Rebooter) isStopping() bool {
	state, _ := r.systemctl("show", "--property=SystemState")
	return strings.TrimSpace(state) == "SystemState=stopping"
}

// checkUnit returns why this agent must not reboot the host, or "".
func (r *Rebooter) checkUnit() string {
	output, _ := r.systemctl("show", "--property=MainPID,UnitFileState", unit) // without systemd, there is no output
	properties := map[string]string{}
	for line := range strings.Lines(output) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		properties[key] = value
	}
	switch main, _ := strconv.Atoi(properties["MainPID"]); {
	case main == 0 || main != r.pids[0] && main != r.pids[1]:
		return "its agent does not run as the host's " + unit + ": use `cluster node maintain`, and reboot the host yourself"
	case properties["UnitFileState"] != "enabled":
		return "its agent would not start again: run `systemctl enable cluster` on the host"
	}
	return ""
}
