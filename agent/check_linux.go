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
	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/server/link"
)

// checkAgent says what would keep an agent from starting with this configuration on this machine, beyond what the configuration
// says by itself. An agent that is to be reloaded with it is not in its own way: the process that asks for this, or that the
// service manager names, is its supervisor.
func checkAgent(start Start) error {
	c := start.Config
	lock := filepath.Join(datadir.Dir(c.DataDir).Supervisor(), "lock")
	running := heldLock(os.Getenv("MAINPID"))
	if running == "" {
		running = heldLock(strconv.Itoa(os.Getppid()))
	}
	if running != "" && !sameFile(running, lock) {
		return fmt.Errorf("reload agent: the data directory would change from %s to %s, which a reload cannot do; "+
			"to move it, stop the agent, move the directory and start the agent", filepath.Dir(filepath.Dir(running)), c.DataDir)
	}
	if about, err := os.Stat(c.DataDir); err == nil && !about.IsDir() {
		return fmt.Errorf("open data directory: %s is a file: choose another with -data-dir", c.DataDir)
	}
	if running != "" && !link.HasIdentity(datadir.Dir(c.DataDir).Identity()) && !c.Bootstrap && start.Join.Spec == "" {
		return fmt.Errorf("reload agent: this node no longer belongs to a cluster: restart it with a join token (-join)")
	}
	if start.Supervisor {
		return nil // it takes no ports, and needs no volumes
	}
	if err := work.CheckVolumes(volumesOf(&c)); err != nil {
		return err
	}
	own := map[string]bool{} // the sockets of the agent, and of its supervisor, which holds some while no agent runs
	for _, file := range []string{lock, filepath.Join(filepath.Dir(lock), "agent.lock")} {
		if text, err := datadir.ReadPrefix(file, 32); err == nil {
			maps.Copy(own, ports.SocketsOf(strings.TrimSpace(string(text))))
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
	if err := ports.CheckFree(&c, own); err != nil {
		return err
	}
	dir := datadir.Dir(c.DataDir)
	if _, err := os.Stat(dir.JoinToken()); err == nil || start.Join.Spec != "" || link.HasIdentity(dir.Identity()) {
		return nil
	}
	return dir.CheckBootstrap(c.Bootstrap)
}

// heldLock is the lock file of the supervisor that the process is, or whose agent it is; "" if it is neither.
func heldLock(pid string) string {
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
	one, err := os.Stat(a)
	two, wrong := os.Stat(b)
	return err == nil && wrong == nil && os.SameFile(one, two)
}
