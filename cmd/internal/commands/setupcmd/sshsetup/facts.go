// This file inspects a host without changing it.

package sshsetup

import (
	"crypto/sha256"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/pki"
)

// The paths of an installation, as in the systemd units.
const (
	binaryPath   = "/usr/local/bin/cluster"
	unitDir      = "/etc/systemd/system"
	configDir    = "/etc/cluster.d"
	envFile      = "/etc/cluster.env"
	settingsFile = "00-setup.hcl" // in configDir; the name sorts first, so other files override it

	needrestartDir = "/etc/needrestart/conf.d"
)

// inspectScript prints the facts as "KEY VALUE" lines. A value of several lines repeats its key. The
// variable data, if set, overrides the configured data directory.
const inspectScript = `set +e
exec 2>/dev/null
show() { sed "s/^/$1 /"; echo; }
uname -s | show system
uname -m | show machine
uname -n | show hostname
[ -d /run/systemd/system ] && command -v systemctl | show systemctl
ip -o address show | show address
ip -o -4 route show default | show route
[ -e ` + binaryPath + ` ] && { grep -q cluster/cluster ` + binaryPath + ` && echo binary ours || echo binary foreign; }
sha256sum <` + binaryPath + ` | show checksum
for dir in ` + unitDir + ` /usr/lib/systemd/system /lib/systemd/system; do
	for file in $dir/cluster*.service; do [ -e "$file" ] && echo "unit ${file##*/}"; done
done
for file in /lib/systemd/system/cluster.service /usr/lib/systemd/system/cluster.service ` + unitDir + `/cluster.service ` + unitDir + `/cluster.service.d/*.conf; do
	sed -n 's/^ExecStart=//p' "$file" | show start
done
for file in ` + configDir + `/*.hcl ` + configDir + `/*.json; do [ -f "$file" ] && echo "config ${file##*/}"; done
cat ` + configDir + `/` + settingsFile + ` | show settings
cat ` + envFile + ` | show env
[ -n "$data" ] || data=$(for file in ` + configDir + `/*; do case $file in *.hcl | *.json) cat "$file"; echo ;; esac; done |
	sed -n 's/^[^#/]*data_dir"\{0,1\}[[:space:]]*[=:][[:space:]]*"\([^"]*\)".*/\1/p' | tail -n 1)
data=${data:-/var/lib/cluster}
echo "data $data"
cat "$data/node-id" | show id
[ -e "$data/identity/node.crt" ] && echo identity yes
cat "$data/identity/node.crt" | show certificate
cat "$data/identity/ca.crt" | show ca
ls -d "$data"/server/raft* | show raft
exit 0`

// dataDirPattern finds the data directory in a configuration file, as inspectScript does.
const dataDirPattern = `(?m)^[^#/\n]*data_dir"?\s*[=:]\s*"([^"]*)"`

// facts describes a host.
type facts struct {
	system, machine, hostname string // from uname
	hasSystemd                bool

	sshAddress       netip.Addr            // the host's own end of the SSH connection; may be invalid
	directAddresses  []netip.Addr          // see the function of that name
	interfaces       map[netip.Addr]string // the interface of each address
	defaultInterface string                // of the IPv4 default route; "" if there is none

	foreignBinary bool     // another program is at binaryPath
	checksum      string   // SHA-256 of binaryPath in hex; "" if unknown
	units         []string // file names of the installed units
	execStart     string   // the command line of cluster.service; "" without that unit
	configFiles   []string // file names in configDir
	settings      string   // the content of settingsFile
	env           string   // the content of envFile

	dataDir     string
	nodeID      cluster.ID        // zero if no agent has run
	hasIdentity bool              // the node has joined or bootstrapped a cluster
	authority   [sha256.Size]byte // of that cluster; zero if the identity is unreadable
	isServer    bool
	hasRaftData bool
}

// parseFacts parses the output of inspectScript.
func parseFacts(output string) facts {
	values := map[string][]string{}
	for line := range strings.Lines(output) {
		if key, value, found := strings.Cut(strings.TrimSuffix(line, "\n"), " "); found {
			values[key] = append(values[key], value)
		}
	}
	text := func(key string) string { return strings.Join(values[key], "\n") }
	f := facts{
		system: text("system"), machine: text("machine"), hostname: text("hostname"), hasSystemd: text("systemctl") != "",
		interfaces: map[netip.Addr]string{}, foreignBinary: text("binary") == "foreign", units: values["unit"], configFiles: values["config"],
		settings: text("settings"), env: text("env"), dataDir: text("data"), hasIdentity: text("identity") != "", hasRaftData: text("raft") != "",
	}
	f.checksum, _, _ = strings.Cut(text("checksum"), " ")
	if starts := values["start"]; len(starts) > 0 {
		f.execStart = strings.TrimSpace(starts[len(starts)-1])
	}
	for _, line := range values["address"] { // 2: eth0    inet 10.0.0.5/24 …
		if fields := strings.Fields(line); len(fields) > 3 {
			host, _, _ := strings.Cut(fields[3], "/")
			if address, err := netip.ParseAddr(host); err == nil {
				f.interfaces[address] = fields[1]
			}
		}
	}
	route := strings.Fields(text("route")) // default via 10.0.0.1 dev eth0 …
	if i := slices.Index(route, "dev"); i >= 0 && i+1 < len(route) {
		f.defaultInterface = route[i+1]
	}
	f.nodeID, _ = cluster.ParseID(text("id"))
	ca, caErr := pki.ParseCertificate([]byte(text("ca") + "\n"))
	leaf, leafErr := pki.ParseCertificate([]byte(text("certificate") + "\n"))
	if caErr == nil && leafErr == nil {
		_, role, _ := pki.Identity(leaf)
		f.authority, f.isServer = pki.Fingerprint(ca), role == pki.RoleServer
	}
	return f
}

// configuredDataDir returns the data directory that the files set, or "".
func configuredDataDir(files map[string]string) (dir string) {
	for _, name := range sortedKeys(files) {
		for _, match := range regexp.MustCompile(dataDirPattern).FindAllStringSubmatch(files[name], -1) {
			dir = match[1]
		}
	}
	return dir
}
