// This file describes the agent's host.

package debuginfo

import (
	"encoding/json"
	"net"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/shirou/gopsutil/v4/disk"
	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// serveHost writes the data twice. Nomad nests it only for another agent's host, but its client
// always expects that.
func serveHost(w http.ResponseWriter, self cluster.ID) {
	type inline = api.HostData
	data := api.HostData{
		OS: uname(), Network: interfaces(), ResolvConf: readOrError("/etc/resolv.conf"), Hosts: readOrError("/etc/hosts"),
		Environment: redactEnv(os.Environ()), Disk: disks(),
	}
	w.Header().Set("Content-Type", "application/json")
	json.NewEncoder(w).Encode(struct {
		api.HostResponse
		inline
	}{api.HostResponse{AgentID: self.String(), HostData: &data}, data})
}

// publicVariables are the environment variables whose values are shown. Any other may hold a
// credential, and the data ends up in bug reports.
var publicVariables = []string{"GODEBUG", "GOGC", "GOMAXPROCS", "GOMEMLIMIT", "HOME", "LANG", "LC_ALL", "PATH", "PWD", "SHELL", "TMPDIR", "TZ", "USER"}

func redactEnv(environ []string) map[string]string {
	all := map[string]string{}
	for _, entry := range environ {
		name, value, _ := strings.Cut(entry, "=")
		if !slices.Contains(publicVariables, name) {
			value = "<redacted>"
		}
		all[name] = value
	}
	return all
}

func uname() string {
	var u unix.Utsname
	if err := unix.Uname(&u); err != nil {
		return err.Error()
	}
	var words []string
	for _, field := range [][]byte{u.Sysname[:], u.Nodename[:], u.Release[:], u.Version[:], u.Machine[:]} {
		words = append(words, unix.ByteSliceToString(field))
	}
	return strings.Join(words, " ")
}

func readOrError(path string) string {
	text, err := os.ReadFile(path)
	if err != nil {
		return err.Error()
	}
	return string(text)
}

func interfaces() []map[string]string {
	links, err := net.Interfaces()
	if err != nil {
		return []map[string]string{{"error": err.Error()}}
	}
	all := []map[string]string{}
	for _, link := range links {
		addresses, _ := link.Addrs() // the interface may be gone by now
		for _, address := range addresses {
			all = append(all, map[string]string{"name": link.Name, "flags": link.Flags.String(), "mtu": strconv.Itoa(link.MTU), "address": address.String()})
		}
	}
	return all
}

// disks returns the root file system and those on block devices. Network file systems are left out,
// because reading their usage can block.
func disks() map[string]api.DiskUsage {
	mounts, _ := disk.Partitions(false) // on error, the root alone is reported
	all := map[string]api.DiskUsage{}
	for _, mount := range append(mounts, disk.PartitionStat{Mountpoint: "/"}) {
		if usage, err := disk.Usage(mount.Mountpoint); err == nil {
			all[mount.Mountpoint] = api.DiskUsage{DiskMB: int64(usage.Total >> 20), UsedMB: int64(usage.Used >> 20)}
		}
	}
	return all
}
