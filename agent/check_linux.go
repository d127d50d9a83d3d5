// This file implements `agent -check`, which validates a configuration before a start or reload.

package agent

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/cluster/cluster/agent/internal/advertise"
	"github.com/cluster/cluster/agent/internal/apiserver"
	"github.com/cluster/cluster/agent/internal/datadir"
	"github.com/cluster/cluster/agent/internal/ingressctl"
	"github.com/cluster/cluster/agent/internal/ports"
	"github.com/cluster/cluster/agent/internal/repair"
	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/link"
)

// checkConfig implements `agent -check`. It returns what would prevent a start with this
// configuration on this host, beyond the validation of the configuration itself. Resources of the
// agent that is being reloaded do not count as conflicts. That agent is found through the parent
// process, or through the main PID that systemd provides.
func checkConfig(start Start) error {
	c := start.Config
	lock := filepath.Join(datadir.Dir(c.DataDir).Supervisor(), "lock")
	runningLock := supervisorLock(os.Getenv("MAINPID"))
	if runningLock == "" {
		runningLock = supervisorLock(strconv.Itoa(os.Getppid()))
	}
	if runningLock != "" && !sameFile(runningLock, lock) {
		return fmt.Errorf("reload agent: the data directory would change from %s to %s, which a reload cannot do; "+
			"to move it, stop the agent, move the directory and start the agent", filepath.Dir(filepath.Dir(runningLock)), c.DataDir)
	}
	if info, err := os.Stat(c.DataDir); err == nil && !info.IsDir() {
		return fmt.Errorf("open data directory: %s is a file: choose another with -data-dir", c.DataDir)
	}
	if runningLock != "" && !link.HasIdentity(datadir.Dir(c.DataDir).Identity()) && !c.Bootstrap && start.Join.Spec == "" {
		return fmt.Errorf("reload agent: this node no longer belongs to a cluster: restart it with a join token (-join)")
	}
	if start.Supervisor {
		return nil // the supervisor needs neither ports nor volumes
	}
	if err := work.CheckVolumes(hostVolumes(&c)); err != nil {
		return err
	}
	ownSockets := map[string]bool{} // of the agent, and of the supervisor, which holds some between agents
	for _, file := range []string{lock, filepath.Join(filepath.Dir(lock), "agent.lock")} {
		if text, err := datadir.ReadPrefix(file, 32); err == nil {
			maps.Copy(ownSockets, ports.SocketsOf(strings.TrimSpace(string(text))))
		}
	}
	c, err := advertise.Check(c)
	if err != nil {
		return err
	}
	if err := apiserver.CheckTLS(&c); err != nil {
		return err
	}
	if err := ingressctl.Check(&c); err != nil {
		return err
	}
	if err := ports.CheckFree(&c, ownSockets); err != nil {
		return err
	}
	dir := datadir.Dir(c.DataDir)
	if _, err := os.Stat(dir.JoinToken()); err == nil || start.Join.Spec != "" || link.HasIdentity(dir.Identity()) || repair.HasIdentity(dir) {
		return nil
	}
	if err := dir.CheckBootstrap(c.Bootstrap); err != nil {
		return fmt.Errorf("%w; the configuration passed all other checks", err)
	}
	return nil
}

// warnMissingCgroups prints a warning for each cgroup controller that a client lacks.
func warnMissingCgroups(start Start, missing []string) {
	if !start.Config.Client.Enabled.On() {
		return
	}
	for _, controller := range missing {
		fmt.Fprintln(start.Stderr, "Warning:", cluster.MissingCgroupWarning(controller))
	}
}

// supervisorLock returns the supervisor's lock file if the process is a supervisor or an agent, and
// "" otherwise.
func supervisorLock(pid string) string {
	links, _ := filepath.Glob(filepath.Join("/proc", pid, "fd", "*"))
	for _, name := range links {
		file, _ := os.Readlink(name)
		if dir, base := filepath.Split(file); pid != "" && filepath.Base(dir) == "supervisor" && (base == "lock" || base == "agent.lock") {
			return filepath.Join(dir, "lock")
		}
	}
	return ""
}

func sameFile(a, b string) bool {
	infoA, err := os.Stat(a)
	infoB, errB := os.Stat(b)
	return err == nil && errB == nil && os.SameFile(infoA, infoB)
}
