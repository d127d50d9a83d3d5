package systemd

import (
	"context"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// Notify sends a state such as "READY=1" to systemd, if NOTIFY_SOCKET is set.
func Notify(state string) {
	name := os.Getenv("NOTIFY_SOCKET")
	if name == "" {
		return
	}
	conn, err := net.DialUnix("unixgram", nil, &net.UnixAddr{Name: name, Net: "unixgram"})
	if err == nil {
		conn.Write([]byte(state)) // if this is lost, systemd reports a failed start
		conn.Close()
	}
}

// ExtendTimeout asks systemd to wait that long for this service to stop, even if TimeoutStopSec= is
// shorter.
func ExtendTimeout(timeout time.Duration) {
	Notify("EXTEND_TIMEOUT_USEC=" + strconv.FormatInt(timeout.Microseconds(), 10))
}

// IsShuttingDown reports whether this process is a systemd service on a host that is shutting down.
func IsShuttingDown() bool {
	if os.Getenv("INVOCATION_ID") == "" {
		return false
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	state, _ := exec.CommandContext(ctx, "systemctl", "is-system-running").Output() // exits with a non-zero status in most states
	return strings.TrimSpace(string(state)) == "stopping"
}

const (
	// minUptime is how long an agent must run to count as started.
	minUptime = 10 * time.Second
	// maxRestartDelay caps the restart backoff.
	maxRestartDelay = 30 * time.Second
)

// DelayRestart sleeps before an agent that failed at start exits, longer with each restart. This
// keeps systemd before version 254 from restarting it every second. Newer versions have
// RestartSteps= for that.
func DelayRestart(uptime time.Duration) {
	cgroups, err := os.ReadFile("/proc/self/cgroup")
	if err != nil || os.Getenv("INVOCATION_ID") == "" {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	properties, _ := exec.CommandContext(ctx, "systemctl", "show", "-p", "NRestarts", "-p", "RestartSteps", unitName(string(cgroups))).Output()
	signal.Reset(syscall.SIGTERM, syscall.SIGINT) // let these signals end the sleep
	time.Sleep(restartDelay(string(properties), uptime))
}

// unitName returns the service named in the contents of /proc/self/cgroup, or "" if there is none.
func unitName(cgroups string) string {
	for line := range strings.Lines(cgroups) {
		for _, name := range strings.Split(strings.TrimSpace(line), "/") {
			if strings.HasSuffix(name, ".service") {
				return name
			}
		}
	}
	return ""
}

// restartDelay returns the backoff, given the output of `systemctl show` and the agent's uptime.
func restartDelay(properties string, uptime time.Duration) time.Duration {
	restarts := 0
	for line := range strings.Lines(properties) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		if key == "RestartSteps" {
			return 0
		}
		if key == "NRestarts" {
			restarts, _ = strconv.Atoi(value)
		}
	}
	if uptime >= minUptime {
		return 0
	}
	return min(time.Duration(restarts)*time.Second, maxRestartDelay)
}
