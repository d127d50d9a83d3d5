// This file carries out a plan on a host.

package sshsetup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/examples"
	"github.com/cluster/cluster/server/api"
)

// Binary is a local file with the agent for one architecture.
type Binary struct {
	Path   string
	SHA256 string // in hex
}

// Config configures the setup of hosts.
type Config struct {
	SSH    SSHOptions
	Binary func(arch string) (Binary, error) // returns the binary for linux/arch
	// Progress reports a step. Meter wraps the reader of the binary, and done ends its display.
	Progress func(host Destination, text string)
	Meter    func(io.Reader) (_ io.Reader, done func())
}

// Host is a host that is being set up. It is not safe for concurrent use.
type Host struct {
	Destination
	cfg     Config
	shell   *session
	facts   facts
	plan    plan
	stage   string // the temporary directory on the host
	version string // of the binary that the agent will run

	canRollBack bool // Start has changed the configuration of a healthy member
}

// shellSetup makes the shell independent of the user's environment, and removes the temporary
// directory however the connection ends.
const shellSetup = `PATH=$PATH:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin; LC_ALL=C; export PATH LC_ALL
unset CLUSTER_TOKEN NOMAD_TOKEN CLUSTER_JOIN MAINPID data stage; umask 022; cd /
trap '[ -z "$stage" ] || rm -rf "$stage"' EXIT; trap 'exit 1' HUP INT TERM PIPE`

// Connect opens a root shell on the host. The connection lasts until Close, or until ctx is done.
func Connect(ctx context.Context, cfg Config, to Destination) (*Host, error) {
	cfg.Progress(to, "connecting")
	shell, err := startSession(ctx, cfg.SSH.Stderr, "ssh", append(cfg.SSH.args(), "--", to.text, "sh")...)
	if err != nil {
		return nil, err
	}
	h := &Host{Destination: to, cfg: cfg, shell: shell}
	address, isRoot, err := shell.greet()
	if err != nil {
		err = fmt.Errorf("connect: %w: check that `ssh %s` gives you a shell", err, to)
	} else if !isRoot {
		err = shell.becomeRoot(func(attempt int) (string, error) { return cfg.SSH.SudoPassword(to, attempt) })
	}
	if err == nil {
		_, _, err = shell.exchange("{ " + shellSetup + "; }; " + shell.signal("ok"))
	}
	if err != nil {
		shell.close()
		return nil, err
	}
	h.facts.sshAddress, _ = netip.ParseAddr(address)
	h.facts.directAddresses = directAddresses(ctx, cfg.SSH, to)
	return h, nil
}

// Close removes the temporary files and disconnects.
func (h *Host) Close() { h.shell.close() }

// IsMember reports whether Prepare found the host in the cluster already.
func (h *Host) IsMember() bool { return h.plan.member }

// Name returns the node name that Prepare has chosen.
func (h *Host) Name() string { return h.plan.name }

// Version returns the version of the binary that Prepare has tested.
func (h *Host) Version() string { return h.version }

// Prepare checks that the host can become the requested node. It changes nothing but a temporary
// directory.
func (h *Host) Prepare(r Request) error {
	if err := h.inspect(""); err != nil {
		return err
	}
	if dir := configuredDataDir(r.Config); dir != "" && path.Clean(dir) != path.Clean(h.facts.dataDir) {
		if h.facts.hasIdentity {
			return fmt.Errorf("-config sets data_dir to %s, but the host has a node's data in %s: remove the setting", dir, h.facts.dataDir)
		}
		if err := h.inspect(dir); err != nil {
			return err
		}
	}
	var err error
	if h.plan, err = makePlan(h.Destination, h.facts, r); err != nil {
		return err
	}
	if warning := platformWarning(h.facts); warning != "" {
		h.cfg.Progress(h.Destination, warning)
	}
	binary, err := h.stageFiles()
	if err != nil {
		return err
	}
	return h.tryAgent(binary, r)
}

// inspect gathers the facts. dataDir overrides the configured data directory unless it is "".
func (h *Host) inspect(dataDir string) error {
	output, err := h.shell.run("data=" + quote(dataDir) + "\n" + inspectScript)
	if err != nil {
		return fmt.Errorf("inspect the host: %w", err)
	}
	f := parseFacts(output)
	f.sshAddress, f.directAddresses = h.facts.sshAddress.Unmap(), h.facts.directAddresses
	h.facts = f
	return nil
}

// stageFiles uploads the plan's files to the temporary directory, and returns the path of the binary
// to test. The directory is beside the binary's final place, because /tmp may forbid execution.
func (h *Host) stageFiles() (binary string, err error) {
	var local Binary
	if h.plan.arch != "" {
		if local, err = h.cfg.Binary(h.plan.arch); err != nil {
			return "", err
		}
	}
	const dir, prefix = "/usr/local/bin", ".cluster-setup."
	status, output, err := h.shell.exchange(fmt.Sprintf(`{ mkdir -p %[1]s && stage=$(mktemp -d %[1]s/%[2]sXXXXXX) && mkdir "$stage/config" "$stage/units" &&
		{ find %[1]s -maxdepth 1 -name '%[2]s*' -mtime +0 -exec rm -rf {} + ; echo "$stage"; }; } 2>&1; %[3]s`, dir, prefix, h.shell.signal("$?")))
	if err != nil || status != "0" {
		return "", withOutput(errors.Join(errors.New("cannot write to "+dir), err), output)
	}
	lines := strings.Split(strings.TrimSpace(output), "\n")
	h.stage = lines[len(lines)-1]
	for kind, files := range map[string]map[string]string{"config": h.plan.config, "units": h.plan.units} {
		for name, text := range files {
			if err := h.stageText(path.Join(kind, name), text); err != nil {
				return "", err
			}
		}
	}
	if err := h.stageText("needrestart", examples.NeedrestartConfig); err != nil {
		return "", err
	}
	if local.Path == "" || local.SHA256 == h.facts.checksum {
		return h.plan.binary, nil
	}
	return h.stageBinary(local)
}

func (h *Host) stageText(name, text string) error {
	if err := h.shell.upload(path.Join(h.stage, name), strings.NewReader(text), int64(len(text))); err != nil {
		return fmt.Errorf("upload %s: %w", name, err)
	}
	return nil
}

func (h *Host) stageBinary(local Binary) (staged string, err error) {
	file, err := os.Open(local.Path)
	if err != nil {
		return "", fmt.Errorf("read binary: %w", err)
	}
	defer file.Close()
	about, err := file.Stat()
	if err != nil {
		return "", fmt.Errorf("read binary: %w", err)
	}
	h.cfg.Progress(h.Destination, fmt.Sprintf("uploading the binary for linux/%s (%d MB)", h.plan.arch, about.Size()>>20))
	content, done := h.cfg.Meter(file)
	defer done()
	staged = path.Join(h.stage, "cluster")
	if err := h.shell.upload(staged, content, about.Size()); err != nil {
		return "", fmt.Errorf("upload the binary: %w", err)
	}
	_, err = h.shell.run(fmt.Sprintf(`chmod 755 "$stage/cluster"
command -v sha256sum >/dev/null || exit 0
case $(sha256sum <"$stage/cluster") in %s*) ;; *) echo "the checksum does not match: try again"; exit 1 ;; esac`, local.SHA256))
	if err != nil {
		return "", fmt.Errorf("upload the binary: %w", err)
	}
	return staged, nil
}

// tryAgent has the binary check the future configuration against the host, which includes its ports.
func (h *Host) tryAgent(binary string, r Request) error {
	output, err := h.shell.run(quote(binary) + " version")
	if err != nil {
		return fmt.Errorf("the binary does not run on the host (%s): %w: supply a static build for it with -binary", h.facts.machine, err)
	}
	h.version = strings.TrimPrefix(firstLine(output), "Cluster v")
	flags := "-join -"
	if h.plan.member {
		flags = ""
	} else if r.Bootstrap {
		flags = "-bootstrap"
	}
	output, err = h.shell.run(`mkdir "$stage/check"
for file in ` + configDir + `/*.hcl ` + configDir + `/*.json "$stage"/config/*; do [ ! -f "$file" ] || cp "$file" "$stage/check"; done
` + quote(binary) + ` agent -check -config "$stage/check" ` + flags)
	output = strings.TrimSpace(strings.ReplaceAll(output, h.stage+"/check", configDir))
	if err != nil && output != "" {
		return errors.New(strings.TrimPrefix(output, "Error: "))
	}
	for line := range strings.Lines(output) { // warnings, such as a missing cgroup controller
		h.cfg.Progress(h.Destination, strings.TrimSpace(line))
	}
	return err
}

// installScript moves the staged files into place and starts the agent. Each file appears
// atomically, and a replaced configuration file is kept as NAME.bak. The script has no terminal, so
// it runs to its end even if the connection breaks.
const installScript = `put() { cp "$2" "$3.new"; chmod "$1" "$3.new"; mv -f "$3.new" "$3"; }
verb=start
if [ -e "$stage/env" ]; then
	if [ ! -e "$data/identity/node.crt" ]; then systemctl stop cluster cluster-tasks 2>/dev/null || :; fi
	if [ -e "$data/identity/node.crt" ]; then
		systemctl start cluster
		echo "the host has joined a cluster in the meantime, or is listed twice"; exit 1
	fi
	rm -f "$data/join-token"
	put 600 "$stage/env" ` + envFile + `
	grep -q '^cluster:' /etc/group || groupadd --system cluster 2>/dev/null || :
fi
[ ! -e "$stage/cluster" ] || mv -f "$stage/cluster" ` + binaryPath + `
mkdir -p ` + configDir + `
for file in "$stage"/config/*; do
	to=` + configDir + `/${file##*/}
	[ -f "$file" ] || continue
	if [ -e "$to" ]; then
		[ "$(cksum <"$file")" != "$(cksum <"$to")" ] || continue
		cp -p "$to" "$to.bak"
		echo "$to" >>"$stage/replaced"
	else
		echo "$to" >>"$stage/created"
	fi
	mode=644
	case " $private " in *" ${file##*/} "*) mode=600 ;; esac
	put $mode "$file" "$to"
	verb=restart
done
for file in "$stage"/units/*; do [ ! -f "$file" ] || put 644 "$file" "` + unitDir + `/${file##*/}"; done
mkdir -p ` + needrestartDir + `
[ -e ` + needrestartDir + `/cluster.conf ] || put 644 "$stage/needrestart" ` + needrestartDir + `/cluster.conf
sync "$stage/../cluster" 2>/dev/null || :
systemctl daemon-reload
systemctl --quiet enable cluster
systemctl $verb cluster
if [ -e "$stage/env" ] && systemctl is-active --quiet systemd-resolved; then systemctl --quiet enable --now cluster-names || :; fi
echo "$verb"`

// rollBackScript undoes the configuration changes of installScript. Their names have no spaces.
const rollBackScript = `for file in $(cat "$stage/replaced" 2>/dev/null); do mv -f "$file.bak" "$file"; done
for file in $(cat "$stage/created" 2>/dev/null); do rm -f "$file"; done
systemctl restart cluster`

// Start installs the files and starts the agent, or restarts it if its configuration has changed,
// which does not affect tasks. joinToken is "" for a bootstrap or a member.
func (h *Host) Start(r Request, joinToken string) error {
	if !h.plan.member {
		line, step := joinPrefix+joinToken, "joining the cluster"
		if r.Bootstrap {
			line, step = bootstrapLine, "bootstrapping the cluster"
		}
		h.cfg.Progress(h.Destination, "installing the agent and "+step)
		if err := h.stageText("env", withoutFirstStart(h.facts.env)+line+"\n"); err != nil {
			return err
		}
	}
	wasHealthy := h.plan.member && len(h.plan.config) > 0 && h.checkHealth() == nil
	private := strings.Join(sortedKeys(r.Config), " ") // the user's files may contain credentials
	output, err := h.shell.run("data=" + quote(h.facts.dataDir) + " private=" + quote(private) + "\n" + installScript)
	if err != nil {
		return fmt.Errorf("install the agent: %w", err)
	}
	if h.plan.member && strings.HasSuffix(output, "restart\n") {
		h.canRollBack = wasHealthy // otherwise the change may be a part of a repair
		h.cfg.Progress(h.Destination, "restarted the agent with the new configuration")
	}
	return nil
}

const (
	// pollInterval is the time between health checks of a starting agent.
	pollInterval = 500 * time.Millisecond
	// rollBackTimeout is how long an agent has to recover with its previous configuration.
	rollBackTimeout = time.Minute
)

// Finish waits until the agent is healthy, removes the token of its first start, and returns its
// view of the cluster. If a new configuration has made a member unhealthy, it rolls that back.
func (h *Host) Finish(ctx context.Context, timeout time.Duration) (*api.ClusterView, error) {
	if err := h.awaitHealthy(ctx, timeout); err != nil {
		log, _ := h.shell.run("journalctl -q --no-pager -o cat -n 6 -u cluster -t cluster 2>/dev/null")
		if log = strings.TrimSpace(log); log != "" {
			err = fmt.Errorf("%w. The end of `journalctl -u cluster`:\n  %s", err, strings.ReplaceAll(log, "\n", "\n  "))
		}
		if h.canRollBack && ctx.Err() == nil {
			err = fmt.Errorf("%w\n%s", err, h.rollBack(ctx))
		}
		return nil, err
	}
	if rest := withoutFirstStart(h.facts.env); rest == "" {
		if _, err := h.shell.run("rm -f " + envFile); err != nil {
			return nil, err
		}
	} else if _, err := h.shell.run(`sed -i -e '/^[[:space:]]*` + joinPrefix + `/d' -e '/^[[:space:]]*` + bootstrapLine + `[[:space:]]*$/d' ` + envFile); err != nil {
		return nil, err
	}
	var view api.ClusterView
	return &view, h.Query(&view, "operator", "api", api.AgentCluster.Path)
}

// rollBack restores the previous configuration, and returns the outcome as a sentence.
func (h *Host) rollBack(ctx context.Context) string {
	h.cfg.Progress(h.Destination, "rolling back the configuration")
	if _, err := h.shell.run(rollBackScript); err != nil {
		return fmt.Sprintf("The configuration could not be rolled back (%v): correct the files in %s, and restart the agent.", err, configDir)
	}
	if err := h.awaitHealthy(ctx, rollBackTimeout); err != nil {
		return fmt.Sprintf("The configuration was rolled back, but %v.", err)
	}
	return "The configuration was rolled back, and the agent is healthy again."
}

func (h *Host) checkHealth() error {
	return h.Query(new(api.Health), "operator", "api", api.AgentHealth.Path)
}

func (h *Host) awaitHealthy(ctx context.Context, timeout time.Duration) error {
	deadline := time.After(timeout)
	firstPID := ""
	for {
		err := h.checkHealth()
		if err == nil || errors.Is(err, errClosed) {
			return err
		}
		pid, _ := h.shell.run("systemctl show -p MainPID cluster")
		if firstPID == "" {
			firstPID = pid
		}
		if pid != firstPID || strings.TrimSpace(pid) == "MainPID=0" {
			return errors.New("the agent exited")
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-deadline:
			return fmt.Errorf("the agent is not healthy after %s", timeout)
		case <-time.After(pollInterval):
		}
	}
}

// Query runs the CLI on the host, as root and against its agent, and decodes the JSON output. The
// arguments must not be secret.
func (h *Host) Query(result any, args ...string) error {
	line := "CLUSTER_ADDR=" + quote("unix://"+path.Join("/", h.facts.dataDir, "api.sock")) + " " + quote(h.plan.binary)
	for _, arg := range args {
		line += " " + quote(arg)
	}
	output, err := h.shell.run(line + ` 2>"$stage/errors" || { cat "$stage/errors"; exit 1; }`)
	if err != nil {
		return err
	}
	if json.Unmarshal([]byte(output), result) != nil { // the output may be secret, so the error omits it
		return fmt.Errorf("`cluster %s` on the host did not print JSON", strings.Join(args, " "))
	}
	return nil
}

// APIAddresses returns the addresses at which this computer may reach the host's API, best first,
// given the one that the agent advertises.
func (h *Host) APIAddresses(advertised string) []string {
	_, port, err := net.SplitHostPort(advertised)
	if err != nil {
		return nil
	}
	var all []string
	if direct := h.facts.directAddresses; len(direct) > 0 {
		best := direct[max(0, slices.Index(direct, h.facts.sshAddress))]
		all = append(all, net.JoinHostPort(best.String(), port))
	}
	return slices.Compact(append(all, advertised))
}
