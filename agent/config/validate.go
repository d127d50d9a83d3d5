// This file validates the agent configuration.

package config

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"net/url"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/cluster/cluster/agent/archive"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/text/bytesize"
)

// check returns an error with a remedy for the first invalid setting. It looks only at the values,
// not at the host: the agent finds out whether a port is free or a directory is writable.
func (c *Agent) check() error {
	for _, f := range []func() error{c.checkNames, c.checkRoles, c.checkAddresses, c.checkTLS, c.checkPorts, c.checkServer, c.checkClient, c.checkVolumeBackup, c.checkPlugins, c.checkDrivers, c.checkIngress} {
		if err := f(); err != nil {
			return fmt.Errorf("check configuration: %w", err)
		}
	}
	return nil
}

// isPlainName reports whether text is safe as a name in routes, DNS and logs. It must have 1 to
// limit letters and digits, and may have characters from punctuation except at its ends.
func isPlainName(text string, limit int, punctuation string) bool {
	for i, r := range []byte(text) {
		letter := 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' || '0' <= r && r <= '9'
		inside := i > 0 && i < len(text)-1 && strings.IndexByte(punctuation, r) >= 0
		if !letter && !inside {
			return false
		}
	}
	return text != "" && len(text) <= limit
}

func (c *Agent) checkNames() error {
	for _, n := range []struct {
		key, value string
		optional   bool
	}{
		{key: "name", value: c.Name}, {key: "datacenter", value: c.Datacenter}, {key: "client.node_pool", value: c.Client.NodePool},
		{key: "client.node_class", value: c.Client.NodeClass, optional: true},
	} {
		if !isPlainName(n.value, 128, "._-") && !(n.optional && n.value == "") {
			return fmt.Errorf("%s is %.40q: expected up to 128 letters, digits, dots, dashes and underscores", n.key, n.value)
		}
	}
	if c.Client.NodePool == cluster.AllNodePool {
		return fmt.Errorf("client.node_pool is %q: this name is reserved for the pool of all nodes; choose another", cluster.AllNodePool)
	}
	if c.Region != cluster.GlobalRegion {
		return fmt.Errorf("region is %.40q: only the region %q is supported", c.Region, cluster.GlobalRegion)
	}
	if _, ok := logLevels[strings.ToUpper(c.LogLevel)]; !ok {
		return fmt.Errorf("log_level is %.40q: expected DEBUG, INFO, WARN or ERROR", c.LogLevel)
	}
	for key := range c.Client.Meta {
		if strings.TrimSpace(key) == "" {
			return fmt.Errorf("client.meta has an entry without a name: expected name = \"value\"")
		}
	}
	return nil
}

func (c *Agent) checkRoles() error {
	switch {
	case !c.Server.Enabled.On() && !c.Client.Enabled.On():
		return fmt.Errorf("neither server nor client is enabled: set at least server { enabled = true }")
	case !c.Server.Enabled.On() && (c.Bootstrap || c.Dev):
		return fmt.Errorf("server is not enabled: bootstrapping a cluster requires server { enabled = true }")
	case c.Server.ChangeLog != "" && !filepath.IsAbs(c.Server.ChangeLog):
		return fmt.Errorf("server.change_log is %.200q: expected an absolute file path, such as /var/log/cluster/changes.json", c.Server.ChangeLog)
	case c.Server.BootstrapExpect < 0 || c.Server.BootstrapExpect > 1:
		return fmt.Errorf("server.bootstrap_expect is %d: a cluster is bootstrapped by a single server: expected 1", c.Server.BootstrapExpect)
	}
	return nil
}

func (c *Agent) checkAddresses() error {
	if err := checkIP("bind_addr", c.Bind); err != nil {
		return err
	}
	for _, a := range []struct{ key, value string }{{"addresses.rpc", c.Addresses.RPC}, {"addresses.serf", c.Addresses.Serf}} {
		if err := checkIP(a.key, a.value); a.value != "" && err != nil {
			return err
		}
	}
	if isTemplate(c.Addresses.HTTP) {
		return checkTemplate("addresses.http", c.Addresses.HTTP)
	}
	for _, host := range strings.Fields(c.Addresses.HTTP) {
		if err := checkIP("addresses.http", host); err != nil {
			return err
		}
	}
	for _, a := range []struct{ key, value string }{
		{"advertise.http", c.Advertise.HTTP}, {"advertise.rpc", c.Advertise.RPC}, {"advertise.serf", c.Advertise.Serf},
	} {
		if err := checkAdvertised(a.key, a.value); a.value != "" && err != nil {
			return err
		}
	}
	return nil
}

func (c *Agent) checkTLS() error {
	switch t := c.TLS; {
	case !c.HTTPS():
	case t.CertFile != "" && t.KeyFile == "":
		return fmt.Errorf("tls.key_file is missing: tls.cert_file requires its private key")
	case t.CertFile == "" && t.KeyFile != "":
		return fmt.Errorf("tls.cert_file is missing: tls.key_file requires its certificate")
	case t.VerifyClient && t.CAFile == "":
		return fmt.Errorf("tls.ca_file is missing: tls.verify_https_client requires CA certificates to verify clients with")
	}
	return nil
}

func checkIP(key, text string) error {
	if isTemplate(text) {
		return checkTemplate(key, text)
	}
	if _, err := netip.ParseAddr(text); err != nil {
		return fmt.Errorf("%s is %.40q: expected an IP address such as 192.0.2.7, without a port", key, text)
	}
	return nil
}

func checkAdvertised(key, text string) error {
	if isTemplate(text) {
		return checkTemplate(key, text)
	}
	host, port := SplitAddress(text)
	if n, err := strconv.Atoi(port); port != "" && (err != nil || n < 1 || n > 65535) {
		return fmt.Errorf("%s is %.40q: the port must be between 1 and 65535", key, text)
	}
	ip, err := netip.ParseAddr(host)
	switch {
	case err == nil && ip.IsUnspecified():
		return fmt.Errorf("%s is %.40q: this address is not routable: expected an address that other nodes can reach", key, text)
	case err == nil && (ip.Zone() != "" || ip.Is6() && ip.IsLinkLocalUnicast()):
		return fmt.Errorf("%s is %.40q: this is a link-local address: expected an address that other nodes can reach", key, text)
	case err != nil && !isPlainName(host, 253, ".-_"):
		return fmt.Errorf("%s is %.40q: expected HOST or HOST:PORT", key, text)
	}
	return nil
}

func (c *Agent) checkPorts() error {
	used := map[int]string{}
	for _, p := range []struct {
		key   string
		value int
	}{{"ports.http", c.Ports.HTTP}, {"ports.rpc", c.Ports.RPC}, {"ports.serf", c.Ports.Serf}, {"ports.tunnel", c.Ports.Tunnel}} {
		if p.value < 0 || p.value > 65535 {
			return fmt.Errorf("%s is %d: expected a port between 1 and 65535, or 0 for any free one", p.key, p.value)
		}
		explicit := p.key != "ports.tunnel" || p.value != defaultTunnelPort // files that predate the tunnel may use its default port for something else
		if other, taken := used[p.value]; taken && p.value != 0 && explicit {
			return fmt.Errorf("%s and %s are both %d: the ports must differ", other, p.key, p.value)
		}
		used[p.value] = p.key
	}
	low, high := c.Client.MinDynamicPort, c.Client.MaxDynamicPort
	if low < 1 || high > 65535 || low > high {
		return fmt.Errorf("client.min_dynamic_port is %d and client.max_dynamic_port is %d: expected a range between 1 and 65535", low, high)
	}
	return checkPortList("client.reserved", c.Client.Reserved.ReservedPorts)
}

// checkPortList checks a block's reserved_ports, a list such as "22,80-90".
func checkPortList(block, text string) error {
	if text == "" {
		return nil
	}
	for part := range strings.SplitSeq(text, ",") {
		low, high, isRange := strings.Cut(strings.TrimSpace(part), "-")
		if !isRange {
			high = low
		}
		from, err1 := strconv.Atoi(low)
		to, err2 := strconv.Atoi(high)
		if err1 != nil || err2 != nil || from < 1 || to > 65535 || from > to {
			return fmt.Errorf("%s.reserved_ports is %.40q: expected ports and ranges such as 22,80-90", block, text)
		}
	}
	return nil
}

func checkHostNetwork(name string, n HostNetwork) error {
	if !isPlainName(name, 128, "-_.") {
		return fmt.Errorf("client.host_network %.40q has an invalid name: expected up to 128 letters, digits, dashes, dots and underscores", name)
	}
	where := "client.host_network." + name
	switch prefix, err := netip.ParsePrefix(n.CIDR); {
	case name == cluster.DefaultHostNetwork:
		return fmt.Errorf("%s: this name is reserved for the node's own address, which bind_addr sets; choose another", where)
	case n.Interface == "" && n.CIDR == "":
		return fmt.Errorf("%s selects no address: set interface = \"eth1\" or cidr = \"192.168.1.0/24\"", where)
	case n.CIDR != "" && err != nil:
		return fmt.Errorf("%s.cidr is %.60q: expected a range such as 192.168.1.0/24", where, n.CIDR)
	case n.CIDR != "" && prefix.Masked().Addr().Unmap() != prefix.Masked().Addr():
		return fmt.Errorf("%s.cidr is %.60q: use IPv4 notation", where, n.CIDR)
	}
	return checkPortList(where, n.ReservedPorts)
}

// checkBackupSchedule checks the interval and retention of scheduled backups.
func checkBackupSchedule(where string, interval time.Duration, keep int, keepFor time.Duration) error {
	if interval < time.Minute || keep < 1 || keepFor < 0 {
		return fmt.Errorf("%s has interval %s, keep %d and keep_for %s: interval must be at least 1m, keep at least 1, and keep_for a duration or 0", where, interval, keep, keepFor)
	}
	return nil
}

// defaultBackupInterval is the time between backups if neither interval nor cron is set.
const defaultBackupInterval = 24 * time.Hour

// checkBackupCron checks the cron expression and time zone of scheduled backups.
func checkBackupCron(where, cron, zone string, interval time.Duration) error {
	switch {
	case cron == "" && zone != "":
		return fmt.Errorf(`%s has a time_zone but no cron: add an expression, such as cron = "0 3 * * *"`, where)
	case cron == "":
		return nil
	case interval != defaultBackupInterval:
		return fmt.Errorf("%s has both interval and cron: remove one of them", where)
	}
	schedule, err := (&cluster.PeriodicConfig{Spec: cron, TimeZone: zone}).Schedule()
	if err != nil {
		return fmt.Errorf("%s: %w", where, err)
	}
	// Seconds repeat in every matching minute, so the first two times show them.
	first := schedule.Next(time.Unix(0, 0))
	if second := schedule.Next(first); !second.IsZero() && second.Sub(first) < time.Minute {
		return fmt.Errorf("%s.cron is %.100q: backups must be at least 1m apart", where, cron)
	}
	return nil
}

func (c *Agent) checkVolumeBackup() error {
	b := c.Client.Backup
	switch {
	case b.To == "":
	case !strings.HasPrefix(b.To, "s3://") && !filepath.IsAbs(b.To) || b.EnvFile != "" && !filepath.IsAbs(b.EnvFile):
		return fmt.Errorf("client.backup has to %.200q and env_file %.200q: to must be an absolute directory path, such as /mnt/backup, or s3://BUCKET/PREFIX, and env_file an absolute file path", b.To, b.EnvFile)
	default:
		if err := checkBackupSchedule("client.backup", b.Interval, b.Keep, b.KeepFor); err != nil {
			return err
		}
	}
	if err := checkBackupCron("client.backup", b.Cron, b.TimeZone, b.Interval); err != nil {
		return err
	}
	if err := archive.Recipients(b.Recipients).Check(); err != nil {
		return fmt.Errorf("client.backup.recipients: %w", err)
	}
	for _, pattern := range b.Volumes {
		if _, err := path.Match(pattern, ""); err != nil {
			return fmt.Errorf("client.backup.volumes has %.100q: expected volume names, with * as a wildcard", pattern)
		}
	}
	return nil
}

func (c *Agent) checkServer() error {
	if n := c.Server.TrackedVersions; n < 1 || n > 1000 {
		return fmt.Errorf("server.job_tracked_versions is %d: expected 1 to 1000", n)
	}
	switch b := c.Server.Backup; {
	case b.Dir == "" && b.PassphraseFile == "":
	case !filepath.IsAbs(b.Dir) || !filepath.IsAbs(b.PassphraseFile):
		return fmt.Errorf("server.backup has dir %.200q and passphrase_file %.200q: expected the absolute paths of a directory, such as /var/backups/cluster, and of a file with the passphrase",
			b.Dir, b.PassphraseFile)
	default:
		if err := checkBackupSchedule("server.backup", b.Interval, b.Keep, b.KeepFor); err != nil {
			return err
		}
	}
	if err := checkBackupCron("server.backup", c.Server.Backup.Cron, c.Server.Backup.TimeZone, c.Server.Backup.Interval); err != nil {
		return err
	}
	if err := c.Server.Prometheus.check(); err != nil {
		return err
	}
	if err := checkLenient(c.Server.OIDCIssuer); err != nil {
		return err
	}
	if n, ok := bytesize.ParseBinary(c.Server.MaxSource); !ok || n > cluster.MaxJobSize {
		return fmt.Errorf("server.job_max_source_size is %.40q: expected a size up to 1M, such as 512k, or 0 to keep none", c.Server.MaxSource)
	}
	return nil
}

// SourceSize returns MaxSource in bytes, for web.Config. A negative result means that no
// source is stored.
func (s *Server) SourceSize() int {
	if n, _ := bytesize.ParseBinary(s.MaxSource); n > 0 && n <= cluster.MaxJobSize {
		return int(n)
	}
	return -1
}

// Limits returns MaxSize and MaxUnpacked in bytes.
func (a *Artifacts) Limits() (fetched, unpacked int64) {
	fetched, _ = bytesize.ParseBinary(a.MaxSize)
	unpacked, _ = bytesize.ParseBinary(a.MaxUnpacked)
	return fetched, unpacked
}

// checkDrivers validates the custom drivers of this binary and their options.
func (c *Agent) checkDrivers() error {
	if err := driver.CheckPlugins(c.Drivers); err != nil {
		return err
	}
	for _, d := range c.Drivers {
		plugin := c.Plugins.Others[d.Name]
		if _, err := d.DecodeOptions(plugin.Config); err != nil {
			return fmt.Errorf("%splugin %q: %w", plugin.messagePrefix(), d.Name, err)
		}
	}
	return nil
}

func (c *Agent) checkClient() error {
	l := c.Client
	for _, n := range []struct {
		key   string
		value int
	}{
		{"client.cpu_total_compute", l.CPUTotalCompute}, {"client.memory_total_mb", l.MemoryTotalMB},
		{"client.disk_total_mb", l.DiskTotalMB}, {"client.reserved.cpu", l.Reserved.CPU},
		{"client.reserved.memory", l.Reserved.MemoryMB}, {"client.reserved.disk", l.Reserved.DiskMB},
		{"client.gc_max_allocs", l.GCMaxAllocs},
	} {
		if n.value < 0 {
			return fmt.Errorf("%s is %d: expected 0 or more", n.key, n.value)
		}
	}
	if !(l.GCDiskUsage > 0 && l.GCDiskUsage <= 100) {
		return fmt.Errorf("client.gc_disk_usage_threshold is %g: expected a percentage above 0 and up to 100", l.GCDiskUsage)
	}
	if l.LogRetention < 0 {
		return fmt.Errorf("client.log_retention is %s: expected a duration such as \"168h\", or 0", l.LogRetention)
	}
	if n, ok := bytesize.ParseBinary(cmp.Or(l.LogRetentionSize, "0")); !ok || n > 0 && n < 1<<20 {
		return fmt.Errorf("client.log_retention_size is %.40q: expected a size of at least 1MB, or 0", l.LogRetentionSize)
	}
	for _, setting := range []any{l.Artifact, l.HostVolumes, l.HostNetworks} {
		if err := checkLenient(setting); err != nil {
			return err
		}
	}
	if l.MaxKillTimeout < 0 || l.GCInterval < 0 {
		return fmt.Errorf("client.max_kill_timeout is %s and client.gc_interval is %s: neither may be negative", l.MaxKillTimeout, l.GCInterval)
	}
	return cmp.Or(l.Replication.check(), l.Watchdog.check())
}

func (w Watchdog) check() error {
	switch {
	case !w.Enabled:
	case !strings.HasPrefix(w.Device, "/dev/"):
		return fmt.Errorf("client.watchdog.device is %q: expected a device such as \"/dev/watchdog\"", w.Device)
	case w.Timeout < 5*time.Second || w.Timeout > 5*time.Minute:
		return fmt.Errorf("client.watchdog.timeout is %s: expected a duration from \"5s\" to \"5m\"", w.Timeout)
	}
	return nil
}

// ResyncBytes returns ResyncRate in bytes per second, or 0 if it is invalid.
func (r Replication) ResyncBytes() int64 {
	rate, _ := bytesize.ParseBinary(cmp.Or(r.ResyncRate, defaultResyncRate))
	return rate
}

const defaultResyncRate = "50MB"

func (r Replication) check() error {
	if rate := r.ResyncBytes(); rate < 1<<20 || rate > 4<<30 {
		return fmt.Errorf("client.replication.resync_rate is %q: expected a size from \"1MB\" to \"4GB\"", r.ResyncRate)
	}
	if r.CompareInterval < 0 {
		return fmt.Errorf("client.replication.compare_interval is %s: it may not be negative", r.CompareInterval)
	}
	return nil
}

// checkLenient validates a setting that has the struct tag "mild"; see configDecoder.
func checkLenient(setting any) error {
	switch s := setting.(type) {
	case map[string]HostVolume:
		return checkHostVolumes(s)
	case map[string]HostNetwork:
		for _, name := range slices.Sorted(maps.Keys(s)) {
			if err := checkHostNetwork(name, s[name]); err != nil {
				return err
			}
		}
	case Artifacts:
		return checkArtifacts(&s)
	case string:
		return checkIssuer(s)
	}
	return nil
}

func checkIssuer(issuer string) error {
	u, err := url.Parse(issuer)
	if issuer != "" && (err != nil || u.Scheme != "https" && u.Scheme != "http" || u.Host == "" || u.RawQuery+u.Fragment != "") {
		return fmt.Errorf("server.oidc_issuer is %.100q: expected a URL such as https://cluster.example.com:4646", issuer)
	}
	return nil
}

func checkArtifacts(a *Artifacts) error {
	for _, size := range []struct{ key, text string }{
		{"http_max_size", a.MaxSize}, {"decompression_size_limit", a.MaxUnpacked},
	} {
		if n, ok := bytesize.ParseBinary(size.text); !ok || n == 0 {
			return fmt.Errorf("client.artifact.%s is %.40q: expected a size such as 10GB", size.key, size.text)
		}
	}
	if a.Timeout <= 0 || a.MaxFiles <= 0 {
		return fmt.Errorf("client.artifact.http_read_timeout is %s and client.artifact.decompression_file_count_limit is %d: both must be greater than 0", a.Timeout, a.MaxFiles)
	}
	return a.checkProxy()
}

func checkHostVolumes(all map[string]HostVolume) error {
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if name == "" || len(name) > 128 || strings.ContainsFunc(name, func(r rune) bool { return !unicode.IsGraphic(r) || unicode.IsSpace(r) }) {
			return fmt.Errorf("client.host_volume %.40q has an invalid name: expected up to 128 letters, digits and punctuation characters", name)
		}
		if path := all[name].Path; !filepath.IsAbs(path) {
			return fmt.Errorf("client.host_volume.%s.path is %.200q: expected an absolute path, such as /srv/data", name, path)
		}
	}
	return nil
}
