// This file translates Traefik labels and x-cluster hosts into the tags of ingress routes.

package compose

import (
	"cmp"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/text/hclblock"
)

func isTraefikLabel(key string) bool { return strings.HasPrefix(strings.ToLower(key), "traefik.") }

// isTraefik reports whether the service runs Traefik's own image.
func isTraefik(s types.ServiceConfig) bool {
	name, _, _ := strings.Cut(s.Image, "@")
	name, _, _ = strings.Cut(path.Base(name), ":")
	return name == "traefik"
}

// IsDockerTraefik reports whether the service is a Traefik that reads the labels of containers.
func IsDockerTraefik(s types.ServiceConfig) bool {
	return isTraefik(s) && (slices.ContainsFunc(s.Volumes, func(v types.ServiceVolumeConfig) bool { return isDockerSocket(v.Source) }) ||
		slices.ContainsFunc(s.Command, func(word string) bool { return strings.HasPrefix(strings.ToLower(word), "--providers.docker") }))
}

// services registers the job in service discovery. That gives it health-gated rolling updates, and
// ingress routes if it has tags.
func (b *jobBuilder) services(group *hclblock.Block, services []types.ServiceConfig) {
	if b.isBatch() {
		return
	}
	name := dnsLabel(b.job.ID)
	for _, s := range services {
		if IsDockerTraefik(s) {
			b.warn(serviceKey(s.Name), "Traefik's Docker provider cannot find the addresses of other services: route them with its file provider, or pass --use-ingress to replace it with the ingress, which reads the same labels")
		}
		tags, ports := b.routes(s)
		if len(tags) == 0 {
			continue
		}
		tags = project.RenameHosts(tags, b.Record.Copy.Hosts)
		b.job.Hosts = append(b.job.Hosts, routeHosts(tags)...)
		for i, port := range ports {
			service := group.Block("service").Put("name", dnsLabel(JobID(b.Project.Name, s.Name))).Put("port", strconv.Itoa(port))
			if b.owner.NetworkMode == "host" {
				service.Put("address", hclblock.Reference("attr.unique.network.ip-address"))
			}
			if i == 0 {
				service.Put("tags", tags)
			}
		}
		if s.Name == b.owner.Name {
			name = ""
		}
	}
	if name != "" {
		group.Block("service").Put("name", name)
	}
}

// routes returns the ingress tags of a service, and the ports that they lead to.
func (b *jobBuilder) routes(s types.ServiceConfig) (tags []string, ports []int) {
	x := b.serviceExtension(s)
	at := serviceKey(s.Name, "labels")
	if x.hosts != nil {
		at, tags = serviceKey(s.Name, extensionKey), []string{"ingress.host=" + strings.Join(x.hosts, ",")}
	}
	if x.port != 0 {
		ports = []int{x.port}
	}
	labels := b.routeLabels(s)
	for _, key := range sortedKeys(labels) {
		lower := strings.ToLower(key)
		tags = append(tags, key+"="+labels[key])
		if !b.Literals[key+"="+labels[key]] && (strings.Contains(lower, "auth.") || strings.Contains(lower, ".headers.")) {
			b.warn(serviceKey(s.Name, "labels", key), "its interpolated value is visible in the job: use only password hashes in ingress routes")
		}
		if port := parsePort(labels[key]); port != 0 && (strings.HasSuffix(lower, ".server.port") || lower == "traefik.port") && !slices.Contains(ports, port) {
			ports = append(ports, port)
		}
	}
	if len(tags) == 0 || len(ports) > 0 {
		return tags, ports
	}
	_, resolved := b.Record.Images[ImageName(b.Project.Name, s)]
	isHTTP := !slices.ContainsFunc(tags, isTCPTag)
	port, exposed := b.guessPort(s, isHTTP)
	others := slices.DeleteFunc(exposed, func(other int) bool { return other == port || other == 443 && port == 80 })
	switch {
	case !resolved && !b.Offline:
	case port == 0:
		b.warn(at, "the route leads to port 80, because the service exposes no port: set expose, or port in %s", extensionKey)
	case len(others) > 0:
		b.warn(at, "the route leads to port %d, but the service also exposes %s: to choose, set port in %s", port, joinPorts(others), extensionKey)
	case isHTTP && slices.Contains(nonHTTPPorts, port):
		b.warn(at, "the route leads to port %d, which is not usually HTTP: to confirm or change that, set port in %s", port, extensionKey)
	}
	return tags, []int{cmp.Or(port, 80)}
}

// routeLabels returns the service's labels that become ingress tags.
func (t *translator) routeLabels(s types.ServiceConfig) map[string]string {
	labels := maps.Collect(maps.All(s.Labels))
	if s.Deploy != nil {
		maps.Copy(labels, s.Deploy.Labels)
	}
	if t.ownTraefik || labels["traefik.enable"] == "false" {
		return nil
	}
	maps.DeleteFunc(labels, func(key, _ string) bool {
		lower := strings.ToLower(key)
		return !isTraefikLabel(key) || strings.HasPrefix(lower, "traefik.docker.") || strings.HasPrefix(lower, "traefik.swarm.")
	})
	return labels
}

func isTCPTag(tag string) bool { return strings.HasPrefix(strings.ToLower(tag), "traefik.tcp.") }

func joinPorts(ports []int) string {
	names := make([]string, len(ports))
	for i, port := range ports {
		names[i] = strconv.Itoa(port)
	}
	return strings.Join(names, ", ")
}

var hostInTag = regexp.MustCompile("^ingress\\.host=(.*)|\\bHost\\(\\s*[`\"]([^`\"]+)")

// routeHosts returns the host names in ingress tags, for display.
func routeHosts(tags []string) (hosts []string) {
	for _, tag := range tags {
		for _, found := range hostInTag.FindAllStringSubmatch(tag, -1) {
			hosts = append(hosts, strings.Split(found[1]+found[2], ",")...)
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(hosts)))
}

// nonHTTPPorts are the well-known ports of other protocols: FTP, SSH, Telnet, mail, DNS, LDAP, SMB, message
// brokers and databases.
var nonHTTPPorts = []int{21, 22, 23, 25, 53, 110, 139, 143, 389, 445, 465, 587, 636, 993, 995, 1025,
	1433, 1883, 2222, 3306, 5432, 5672, 6379, 11211, 27017}

// guessPort returns the lowest TCP port that the service exposes, or else its image, as Traefik does. For
// an HTTP route, it prefers any other to nonHTTPPorts. port is 0 if there is none. exposed has all that it
// considered.
func (b *jobBuilder) guessPort(s types.ServiceConfig, isHTTP bool) (port int, exposed []int) {
	own := slices.Clone([]string(s.Expose))
	for _, p := range s.Ports {
		own = append(own, strconv.Itoa(int(p.Target))+"/"+p.Protocol)
	}
	for _, list := range [][]string{own, b.Record.Images[ImageName(b.Project.Name, s)].Ports} {
		for _, text := range list {
			numbers, protocol, _ := strings.Cut(text, "/")
			first, _, _ := strings.Cut(numbers, "-")
			if port := parsePort(first); port != 0 && protocol != "udp" {
				exposed = append(exposed, port)
			}
		}
		slices.Sort(exposed)
		exposed = slices.Compact(exposed)
		if i := slices.IndexFunc(exposed, func(port int) bool { return !isHTTP || !slices.Contains(nonHTTPPorts, port) }); i >= 0 {
			return exposed[i], exposed
		}
	}
	return cmp.Or(exposed...), exposed
}
