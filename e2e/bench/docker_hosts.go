// This file makes hosts out of namespaces, on which the row "docker" runs each program.

package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
)

// gatewayIP is the address of the benchmark on the hosts' LAN.
const gatewayIP = "10.99.0.1"

// host has its own network, processes, mounts and /run, and runs one daemon.
type host struct {
	name, ip, dir string
	unshare       *exec.Cmd
}

func runScript(ctx context.Context, script string) error {
	if out, err := exec.CommandContext(ctx, "sh", "-ec", script).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", script, err, out)
	}
	return nil
}

func createLAN(ctx context.Context) error {
	return runScript(ctx, "ip link add lan address 02:00:00:00:00:01 type bridge; ip address add "+gatewayIP+"/24 dev lan; ip link set lan up")
}

func newHost(dir string, i int) *host {
	name := fmt.Sprint("host", i)
	return &host{name: name, ip: fmt.Sprint("10.99.0.", 10+i), dir: filepath.Join(dir, name)}
}

// hostScript reports that the namespaces exist, waits for its link, and starts the daemon.
const hostScript = `mount -t tmpfs run /run; hostname "$NAME"; echo; read _
ip link set lo up; ip address add "$IP/24" dev eth0; ip link set eth0 up; ip route add default via ` + gatewayIP + `
"$@" >>"$LOG" 2>&1 & wait`

// start starts the host with its daemon. After any result, the caller must call powerOff.
func (h *host) start(ctx context.Context, daemon ...string) error {
	h.unshare = exec.Command("unshare", append([]string{"--net", "--pid", "--uts", "--fork", "--mount-proc", "--kill-child", "sh", "-ec", hostScript, "host"}, daemon...)...)
	h.unshare.Env, h.unshare.Stderr = append(os.Environ(), "NAME="+h.name, "IP="+h.ip, "LOG="+h.dir+".log"), os.Stderr
	in, inErr := h.unshare.StdinPipe()
	out, outErr := h.unshare.StdoutPipe()
	if err := errors.Join(inErr, outErr, os.MkdirAll(h.dir, 0o755), h.unshare.Start()); err != nil {
		return err
	}
	defer in.Close()
	if _, err := bufio.NewReader(out).ReadString('\n'); err != nil {
		return fmt.Errorf("create %s: %w", h.name, err)
	}
	if err := runScript(ctx, fmt.Sprintf("ip link add %s type veth peer eth0 netns %d; ip link set %[1]s master lan up", h.name, h.unshare.Process.Pid)); err != nil {
		return err
	}
	_, err := fmt.Fprintln(in)
	return err
}

// powerOff cuts the link, and kills all processes of the host.
func (h *host) powerOff() {
	if h.unshare == nil || h.unshare.Process == nil {
		return
	}
	_ = runScript(context.Background(), "ip link delete "+h.name) // it may not have been created
	_ = h.unshare.Process.Kill()
	_ = h.unshare.Wait()
	h.unshare = nil
}

// run runs a command on the host, and returns its output.
func (h *host) run(ctx context.Context, env []string, args ...string) (string, error) {
	pid := strconv.Itoa(h.unshare.Process.Pid)
	command := exec.CommandContext(ctx, "nsenter", append([]string{"--target", pid, "--net", "--mount", "--uts", "--pid=/proc/" + pid + "/ns/pid_for_children"}, args...)...)
	var stderr strings.Builder
	command.Env, command.Stderr = append(os.Environ(), env...), &stderr
	out, err := command.Output()
	if err != nil {
		return "", fmt.Errorf("%s on %s: %w: %s%s", strings.Join(args, " "), h.name, err, out, &stderr)
	}
	return strings.TrimSpace(string(out)), nil
}

// memory returns the PSS of the host's processes in bytes. Containers have other PID namespaces, and do not count.
func (h *host) memory() (sum int64, err error) {
	namespace, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/pid_for_children", h.unshare.Process.Pid))
	links, _ := filepath.Glob("/proc/[0-9]*/ns/pid")
	for _, link := range links {
		if its, _ := os.Readlink(link); err == nil && its == namespace {
			pid, _ := strconv.Atoi(strings.Split(link, "/")[2])
			pss, _ := process(pid).field("smaps_rollup", "Pss:") // it may have exited
			sum += pss << 10
		}
	}
	return sum, err
}
