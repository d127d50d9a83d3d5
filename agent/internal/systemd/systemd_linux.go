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

// Notify tells systemd something of this service, if it wants to hear.
func Notify(state string) {
	name := os.Getenv("NOTIFY_SOCKET")
	if name == "" {
		return
	}
	conn, err := net.DialUnix("unixgram", nil, &net.UnixAddr{Name: name, Net: "unixgram"})
	if err == nil {
		conn.Write([]byte(state)) // what is not heard makes the start fail, which says so
		conn.Close()
	}
}

// IsShuttingDown reports whether this is a service of a machine that is shutting down.
func IsShuttingDown() bool {
	if os.Getenv("INVOCATION_ID") == "" {
		return false
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	state, _ := exec.CommandContext(ctx, "systemctl", "is-system-running").Output() // its status says more than that it failed
	return strings.TrimSpace(string(state)) == "stopping"
}

const (
	// minUptime is how long an agent lives at most that has failed to start.
	minUptime = 10 * time.Second
	// maxRestartDelay bounds how long one rests that has failed again and again.
	maxRestartDelay = 30 * time.Second
)

// DelayRestart keeps systemd, before version 254, from starting every second what cannot start: an agent that failed at once ends
// later each time. Newer ones do that themselves (RestartSteps=).
func DelayRestart(uptime time.Duration) {
	cgroups, err := os.ReadFile("/proc/self/cgroup")
	if err != nil || os.Getenv("INVOCATION_ID") == "" {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	properties, _ := exec.CommandContext(ctx, "systemctl", "show", "-p", "NRestarts", "-p", "RestartSteps", unitName(string(cgroups))).Output()
	signal.Reset(syscall.SIGTERM, syscall.SIGINT) // they end it
	time.Sleep(restartDelay(string(properties), uptime))
}

// unitName is the service whose control group a process is in, "" if it is in none.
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

// restartDelay is how long to rest, by what systemd says of the service and how long this start of it lived.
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
