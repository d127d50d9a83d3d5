// This file decides, from the facts alone, whether a host can be set up and what it needs.

package sshsetup

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/examples"
)

// Request describes the node that a host should become.
type Request struct {
	Bootstrap bool // start a new cluster instead of joining one
	Server    bool // implied by Bootstrap
	// Authority identifies the cluster that the user is logged in to. It is zero without a login.
	Authority [sha256.Size]byte
	Members   map[cluster.ID]string // that cluster's node names, if the host joins it
	Reserved  []string              // names of the other hosts that this command sets up

	Name      string            // "" chooses one
	Advertise string            // an address, host name or interface; "" chooses one
	Config    map[string]string // further configuration files, by name
}

// Validate checks the parts of the request that come from the user.
func (r Request) Validate() error {
	if r.Name != "" && !isNodeName(r.Name) {
		return fmt.Errorf("read flag -name %.60q: expected letters, digits, dots and dashes", r.Name)
	}
	if _, err := netip.ParseAddr(r.Advertise); r.Advertise != "" && !isNodeName(r.Advertise) && (err != nil || strings.Contains(r.Advertise, "%")) {
		return fmt.Errorf("read flag -advertise %.60q: expected an IP address, a host name or an interface such as eth1", r.Advertise)
	}
	for name := range r.Config {
		if !regexp.MustCompile(`^\w[\w.+-]*\.(hcl|json)$`).MatchString(name) || name == settingsFile {
			return fmt.Errorf("read flag -config: the file cannot be installed as %.60q: give it a name such as ingress.hcl", name)
		}
	}
	return nil
}

func isNodeName(text string) bool { return regexp.MustCompile(`^\w[\w.-]{0,127}$`).MatchString(text) }

// plan is what a host needs.
type plan struct {
	member bool              // the host is in the cluster already
	name   string            // of the node
	binary string            // the path that the unit runs
	arch   string            // GOARCH of the binary to install there; "" keeps the installed one
	units  map[string]string // to install, by file name
	config map[string]string // to install, by file name
}

// architectures maps the output of `uname -m` to GOARCH.
var architectures = map[string]string{
	"x86_64": "amd64", "aarch64": "arm64", "arm64": "arm64", "armv8l": "arm", "armv7l": "arm", "armv6l": "arm",
	"i686": "386", "riscv64": "riscv64", "ppc64le": "ppc64le", "s390x": "s390x", "loongarch64": "loong64",
}

// makePlan returns the plan for a host, or the reason why it must not be changed.
func makePlan(host Destination, f facts, r Request) (plan, error) {
	if err := cmp.Or(checkPlatform(f), checkInstallation(f), checkMembership(f, r)); err != nil {
		return plan{}, err
	}
	p := plan{member: f.hasIdentity, binary: binaryPath, units: map[string]string{}, config: map[string]string{}}
	if f.execStart != "" {
		p.binary = strings.Fields(f.execStart)[0]
	}
	if !p.member && p.binary == binaryPath { // otherwise the binary belongs to a package, or to `cluster upgrade`
		p.arch = architectures[f.machine]
		names, _ := fs.Glob(examples.Units, "*") // embedded files cannot fail
		for _, name := range names {
			if text, _ := examples.Units.ReadFile(name); !slices.Contains(f.units, name) {
				p.units[name] = string(text)
			}
		}
	}
	configured := slices.ContainsFunc(f.configFiles, func(name string) bool { return name != settingsFile })
	if !p.member && !configured && configuredDataDir(r.Config) == "" {
		p.config["cluster.hcl"] = examples.DefaultConfig
	}
	maps.Copy(p.config, r.Config)

	before := parseSettings(f.settings)
	s, err := chooseSettings(host, f, r, before)
	if err != nil {
		return plan{}, err
	}
	if s != before || f.settings == "" && !p.member {
		p.config[settingsFile] = s.file()
	}
	p.name = cmp.Or(s.name, f.hostname)
	return p, nil
}

func checkPlatform(f facts) error {
	switch {
	case f.system != "Linux":
		return fmt.Errorf("the host runs %.40q, but agents need Linux", f.system)
	case architectures[f.machine] == "":
		return fmt.Errorf("the architecture %.40q is not supported", f.machine)
	case !f.hasSystemd:
		return errors.New("the host does not run systemd: start `cluster agent` with its own init system, as docs/getting-started/install.md describes")
	}
	return nil
}

// platformWarning returns what a node lacks on a supported platform, or "".
func platformWarning(f facts) string {
	if slices.Contains([]string{"amd64", "arm64", "arm"}, architectures[f.machine]) {
		return ""
	}
	return fmt.Sprintf("Warning: the built-in runtime does not support %s, so the node cannot build images or run exec tasks: "+
		"install Docker Engine to run containers", f.machine)
}

// checkInstallation refuses files that belong to another program, and agents whose data directory
// the configuration does not show.
func checkInstallation(f facts) error {
	start := strings.Fields(f.execStart)
	switch {
	case slices.Contains(f.units, "cluster.service") && (len(start) < 2 || start[1] != "agent" || !strings.HasPrefix(start[0], "/")):
		return errors.New("the host has a cluster.service that is masked or does not run `cluster agent`: remove that unit")
	case f.foreignBinary && (len(start) == 0 || start[0] == binaryPath):
		return fmt.Errorf("%s is another program: move it away", binaryPath)
	case len(start) > 0 && (strings.Contains(f.execStart, "-data-dir") || !slices.Contains(start, configDir)):
		return fmt.Errorf("cluster.service starts the agent with custom flags: move them to a file in %s, or set the host up manually", configDir)
	case !f.hasIdentity && regexp.MustCompile(`(?m)^\s*CLUSTER_FLAGS=`).MatchString(withoutFirstStart(f.env)):
		return fmt.Errorf("%s sets CLUSTER_FLAGS: move the flags to a file in %s, or set the host up manually", envFile, configDir)
	}
	return nil
}

// ErrNotListed means that the host has a certificate of the cluster, but is not in Request.Members.
// If that list is older than the inspection, the agent of an interrupted setup may just have joined.
var ErrNotListed = errors.New("the host's node was removed from this cluster")

// checkMembership refuses a host whose data belongs to another cluster.
func checkMembership(f facts, r Request) error {
	var none [sha256.Size]byte
	const reuse = "to reuse the host, run `cluster leave` on it, or stop its agent and run `cluster node repair -new-node`"
	_, isListed := r.Members[f.nodeID]
	switch {
	case f.hasIdentity && f.authority == none, !f.hasIdentity && f.hasRaftData:
		return fmt.Errorf("%s holds the data of a cluster, but no readable node certificate: run `cluster node repair` on the host", f.dataDir)
	case r.Bootstrap && r.Authority != none && r.Authority != f.authority:
		return errors.New("you are logged in to another cluster: add the host to that one with `cluster node add`, " +
			"or run `cluster logout` first, which discards the saved login")
	case !f.hasIdentity:
		return nil
	case r.Bootstrap && r.Authority == none && (f.settings == "" || !f.isServer):
		return fmt.Errorf("the host already belongs to a cluster: to log in to it, run `cluster access add` on one of its servers; %s", reuse)
	case !r.Bootstrap && r.Authority != f.authority:
		return fmt.Errorf("the host belongs to another cluster: %s", reuse)
	case !r.Bootstrap && !isListed:
		return fmt.Errorf("%w: to add it again, stop its agent and run `cluster node repair -join TOKEN` on it", ErrNotListed)
	case (r.Bootstrap || r.Server) && !f.isServer:
		return errors.New("the host is a client of this cluster, and a node keeps its role: run `cluster leave` on it, then `cluster node add -server`")
	case f.execStart == "":
		return errors.New("the host is already a node of this cluster, but its agent is not managed by cluster.service")
	}
	return nil
}

// chooseSettings applies the request to the previous settings. A member keeps those that the
// request does not name.
func chooseSettings(host Destination, f facts, r Request, s settings) (settings, error) {
	taken := slices.Clone(r.Reserved)
	for id, name := range r.Members {
		if id != f.nodeID {
			taken = append(taken, name)
		}
	}
	isFree := func(name string) bool {
		return !slices.ContainsFunc(taken, func(other string) bool { return strings.EqualFold(name, other) })
	}
	if r.Name != "" && !isFree(r.Name) {
		return s, fmt.Errorf("another node is named %s: choose another -name", r.Name)
	}
	s.name, s.advertise = cmp.Or(r.Name, s.name), cmp.Or(r.Advertise, s.advertise)
	if f.hasIdentity {
		return s, nil
	}
	if s.name == "" || !isFree(s.name) {
		if s.name = chooseName(host, f.hostname, isFree); s.name == f.hostname {
			s.name = ""
		}
	}
	s.remoteAPI, s.advertiseHTTP = r.Bootstrap || r.Server, ""
	if s.remoteAPI && isBehindNAT(f) {
		s.advertiseHTTP = f.directAddresses[0].String()
	}
	// A joining agent advertises its address toward the servers. The first one knows no other node
	// and would take the default route's, but the network that the user came through is more likely
	// to connect the hosts.
	if name := f.interfaces[f.sshAddress]; r.Bootstrap && s.advertise == "" && isNodeName(name) && name != f.defaultInterface &&
		f.sshAddress.Is4() && f.sshAddress.IsGlobalUnicast() {
		s.advertise = name
	}
	return s, nil
}

// isBehindNAT reports whether this computer reaches the host at an address that is on none of its
// interfaces, like the public address of most cloud VMs.
func isBehindNAT(f facts) bool {
	isOwn := func(address netip.Addr) bool { return address == f.sshAddress || f.interfaces[address] != "" }
	return len(f.directAddresses) > 0 && f.sshAddress.IsValid() && !slices.ContainsFunc(f.directAddresses, isOwn)
}

// chooseName returns the first free one of the host name, the name in the SSH destination, and the
// host name with a number.
func chooseName(host Destination, hostname string, isFree func(string) bool) string {
	usable := func(name string) bool {
		_, err := netip.ParseAddr(name)
		return err != nil && isNodeName(name) && !strings.HasPrefix(name, "localhost")
	}
	for _, name := range []string{hostname, host.host} {
		if usable(name) && isFree(name) {
			return name
		}
	}
	if !usable(hostname) {
		hostname = "node"
	}
	for n := 2; ; n++ {
		if name := fmt.Sprintf("%s-%d", hostname, n); isFree(name) {
			return name
		}
	}
}

func sortedKeys(files map[string]string) []string { return slices.Sorted(maps.Keys(files)) }
