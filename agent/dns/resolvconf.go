// This file finds the upstream resolvers in resolv.conf.

package dns

import (
	"bufio"
	"io"
	"net"
	"net/netip"
	"os"
	"strings"
	"sync"
	"time"
)

// stubUpstreamFiles are the files in which local stub resolvers list their upstreams.
var stubUpstreamFiles = []string{"/run/systemd/resolve/resolv.conf", "/run/NetworkManager/no-stub-resolv.conf"}

// maxResolvConf limits the bytes read from a resolv.conf.
const maxResolvConf = 64 << 10

// Upstreams returns a function for Config.Upstreams that lists the resolvers in a resolv.conf. If
// the file names only a local stub, such as systemd-resolved, the stub's upstreams are used where
// they can be found, because the stub might forward back to us. The file is reloaded when it
// changes. A missing file means no resolvers.
func Upstreams(path string) func() []string {
	r := &resolvConf{path: path, stubs: stubUpstreamFiles}
	return r.servers
}

// resolvConf reloads a resolv.conf when it changes, checking at most once a second.
type resolvConf struct {
	path  string
	stubs []string

	mu          sync.Mutex
	checkedAt   time.Time
	fingerprint string // of the files at the last read
	last        []string
}

func (r *resolvConf) servers() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now := time.Now(); now.Sub(r.checkedAt) >= time.Second || now.Before(r.checkedAt) {
		r.checkedAt = now
		if state := r.stat(); state != r.fingerprint || r.last == nil {
			r.fingerprint, r.last = state, readServers(r.path, r.stubs)
		}
	}
	return r.last
}

// stat returns a fingerprint that changes when any of the files does.
func (r *resolvConf) stat() string {
	var text strings.Builder
	for _, path := range append([]string{r.path}, r.stubs...) {
		if info, err := os.Stat(path); err == nil {
			text.WriteString(info.ModTime().String() + " ")
		}
		text.WriteString(path + "\n")
	}
	return text.String()
}

func readServers(path string, stubs []string) []string {
	servers := readResolvConf(path)
	if !onlyLoopback(servers) {
		return servers
	}
	for _, stub := range stubs {
		if upstreams := readResolvConf(stub); len(upstreams) > 0 && !onlyLoopback(upstreams) {
			return upstreams
		}
	}
	return servers
}

func onlyLoopback(servers []string) bool {
	for _, server := range servers {
		if at, err := netip.ParseAddrPort(server); err == nil && !at.Addr().IsLoopback() {
			return false
		}
	}
	return len(servers) > 0
}

func readResolvConf(path string) []string {
	file, err := os.Open(path)
	if err != nil {
		return nil
	}
	defer file.Close()
	return parseResolvConf(file)
}

// parseResolvConf returns the nameserver entries as host:port. Like other resolvers, it skips
// invalid addresses.
func parseResolvConf(from io.Reader) []string {
	var servers []string
	lines := bufio.NewScanner(io.LimitReader(from, maxResolvConf))
	for lines.Scan() {
		fields := strings.Fields(lines.Text())
		if len(fields) < 2 || fields[0] != "nameserver" {
			continue
		}
		if address, err := netip.ParseAddr(fields[1]); err == nil {
			servers = append(servers, net.JoinHostPort(address.String(), "53"))
		}
	}
	return servers
}
